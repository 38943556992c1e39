# sidekiq_jobs.rb producer|worker: Sidekiq for `application.py`, with default settings.
require "sidekiq"

$stdout.sync = true
Redis.silence_deprecations = true if defined?(Redis)

sentinels = ENV["SENTINELS"].scan(/([^,]+):(\d+)/).map { |host, port| { host:, port: port.to_i } }
unless sentinels.empty?
  options = { url: "redis://jobs/#{File.basename(ENV["REDIS_URL"])}", sentinels: }
  Sidekiq.configure_client { |config| config.redis = options }
  Sidekiq.configure_server { |config| config.redis = options }
end

class Job
  include Sidekiq::Worker

  def perform(job) = $stdout.write("done #{job}\n")
end

# Sidekiq's server loads this file, too.
return if defined?(Sidekiq::CLI)

exec("sidekiq", "--require", __FILE__) if ARGV == ["worker"]
loop do
  job = Process.clock_gettime(Process::CLOCK_REALTIME, :millisecond)
  Job.perform_async(job)
  $stdout.write("sent #{job}\n")
rescue StandardError => error
  $stdout.write("ERROR #{error.inspect}\n")
ensure
  sleep 0.2
end
