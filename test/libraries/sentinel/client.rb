# Like client.mjs, for Sidekiq. The jobs of `sidekiq` are printed by `sidekiq-worker`.
if ARGV.first == "sidekiq-worker"
  exec({"PORTS" => ARGV.drop(1).join(" ")}, "sidekiq", "--concurrency", "2", "--require", File.expand_path(__FILE__))
end
require "sidekiq"

Redis.silence_deprecations = true
$stdout.sync = true
ports = Sidekiq.server? ? ENV["PORTS"].split : ARGV.drop(1)
Sidekiq.logger = Sidekiq::Logger.new($stderr, level: :error)
Sidekiq.redis = {url: "redis://mymaster/2", sentinels: ports.map { |port| {host: "127.0.0.1", port: port.to_i} }}

class Job
  include Sidekiq::Worker

  def perform(line)
    $stdout.write("done #{line}\n")
  end
end

unless Sidekiq.server?
  $stdin.each_line do |line|
    Job.perform_async(line.strip)
  rescue Redis::BaseError => error
    warn error.inspect
  end
end
