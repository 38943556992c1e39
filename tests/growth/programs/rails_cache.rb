# rails_cache.rb URL: checks the multi-key operations of Rails' cache.
require "logger"
require "active_support"
require "active_support/core_ext"

# By default, the store hides connection errors.
cache = ActiveSupport::Cache.lookup_store(:redis_cache_store, url: ARGV[0], error_handler: ->(exception:, **) { raise exception })
pages = (1..20).to_h { |number| ["views/#{number}", "page #{number}"] }
[{}, { expires_in: 300 }].each do |options|
  cache.write_multi(pages, options)
  abort "read_multi does not return what write_multi has written" unless cache.read_multi(*pages.keys) == pages
  cache.delete_multi(pages.keys)
  abort "delete_multi has left a page" unless cache.read_multi(*pages.keys).empty?
end
