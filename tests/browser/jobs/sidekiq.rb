# Leaves a retried, a dead, a scheduled and an enqueued Sidekiq job for record.py.
require "sidekiq"
require "sidekiq/api"
require "sidekiq/job_retry"

Sidekiq.logger.level = Logger::FATAL

class WelcomeMail
  include Sidekiq::Worker
  sidekiq_options queue: "mail", backtrace: 3
end

[5, 0].each do |retries|
  WelcomeMail.set(retry: retries).perform_async("ada@example.com", 9_007_199_254_740_993)
  job = Sidekiq.redis { |it| it.rpop("queue:mail") }
  Sidekiq::JobRetry.new.local(WelcomeMail.new, job, "mail") { raise IOError, "mailbox is full" }
rescue Sidekiq::JobRetry::Skip
  # Sidekiq has stored the failure.
end
WelcomeMail.perform_in(3600, "bob@example.com")
WelcomeMail.perform_async("eve@example.com")
puts Sidekiq::VERSION
