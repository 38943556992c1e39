# clients.rb PACKAGE WAY: the Ruby clients of trial.py.
require "redis"

$stdout.sync = true
hosts, port = ENV["NODES"].split(","), ENV["PORT"].to_i
login = { password: ENV["PASSWORD"] }.compact
login.merge!(ssl: true, ssl_params: { ca_file: ENV["CA"] }) if ENV["CA"]
# Sidekiq's server loads this file, too, with arguments of its own.
is_worker = defined?(Sidekiq::CLI)
package, way = is_worker ? %w[sidekiq sentinel] : ARGV

options = { connect_timeout: 1, **login }
case way
when "sentinel" then options.merge!(url: "redis://quorate", sentinels: hosts.map { |host| { host:, port:, **login } })
when "cluster" then options.merge!(cluster: hosts.map { |host| { host:, port: } })
else options.merge!(host: hosts[0], port:)
end

if package == "sidekiq"
  require "sidekiq"
  Redis.silence_deprecations = true
  Sidekiq.configure_client { |config| config.redis = options }
  Sidekiq.configure_server { |config| config.redis = options }
  Sidekiq.logger = Logger.new($stderr, level: :warn)

  class Job
    include Sidekiq::Worker

    def perform(number) = $stdout.write("done #{number}\n")
  end
  return if is_worker

  spawn("sidekiq", "--require", __FILE__, "--concurrency", "2")
  write = ->(_, number) { Job.perform_async(number) }
else
  client = Redis.new(options)
  write = ->(key, number) { client.set(key, number) }
end

(1..).each do |number|
  write.call("#{package}/#{way}:#{number}", number)
  $stdout.write("ok #{number}\n")
rescue StandardError => error
  $stdout.write("error #{number} #{error.inspect.split.join(" ")}\n")
ensure
  sleep 0.1
end
