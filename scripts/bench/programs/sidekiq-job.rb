# The job of the Sidekiq benchmark. Each job enqueues the next one, and appends one byte to a file.
Redis.silence_deprecations = true
Sidekiq.logger.level = :warn
JOBS = File.open(ENV.fetch("JOBS_FILE"), "a")

class Job
  include Sidekiq::Worker
  sidekiq_options queue: ENV.fetch("QUEUE")

  def perform(to, n)
    Job.perform_async(to, n + 1)
    JOBS.syswrite(".")
  end
end

50.times { Job.perform_async("ada", 0) }
