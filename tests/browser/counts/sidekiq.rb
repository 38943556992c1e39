# Runs Sidekiq for counts.test.js.
require "sidekiq"
require "sidekiq/api"

if ARGV == ["count"]
  stats = Sidekiq::Stats.new
  counts = stats.queues.transform_values { |size| {enqueued: size} }
  counts["All queues"] = {
    busy: stats.workers_size, scheduled: stats.scheduled_size, retries: stats.retry_size, dead: stats.dead_size
  }
  puts JSON.generate(counts)
  exit
end

# The `sidekiq` program loads the rest.
Redis.silence_deprecations = true if defined?(Redis)
Sidekiq.logger.level = Logger::FATAL

class Mail
  include Sidekiq::Worker
  sidekiq_retry_in { 3600 }

  def perform(action)
    raise IOError if action == "fail"
    # Only a heartbeat stores the busy workers.
    sleep 0.1 until Sidekiq::Stats.new.workers_size == 1 && Sidekiq::Workers.new.any? { |*, work| work["payload"]["jid"] == jid }
    puts "busy"
    $stdout.flush
    sleep
  end
end

Mail.perform_async("fail")
Mail.set(retry: 0).perform_async("fail")
3.times { Mail.perform_async("hang") }
Mail.set(queue: "other").perform_async("hang")
Mail.perform_in(3600, "hang")
