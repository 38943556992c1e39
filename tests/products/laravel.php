<?php
// A Laravel application with one job, which prints the events that tests/kit/application.py expects.
//
// Usage: laravel.php DIRECTORY producer | worker | backlog COUNT | work COUNT

require 'Illuminate/autoload.php';

use Illuminate\Contracts;
use Illuminate\Foundation;
use Illuminate\Queue\Console\WorkCommand;
use Illuminate\Support\Facades\Queue;
use Illuminate\Support\Facades\Redis;

class SendMail implements Contracts\Queue\ShouldQueue
{
    public string $text;

    // The text makes the job's payload about 1.2 KB long.
    public function __construct(public int $number)
    {
        $this->text = bin2hex(random_bytes(420));
    }

    public function handle(): void
    {
        echo "done $this->number\n";
    }
}

function configure(string $directory): void
{
    $files = [
        'app' => ['env' => 'testing', 'timezone' => 'UTC', 'providers' => [
            Illuminate\Bus\BusServiceProvider::class,
            Illuminate\Cache\CacheServiceProvider::class,
            Illuminate\Filesystem\FilesystemServiceProvider::class,
            Illuminate\Queue\QueueServiceProvider::class,
            Illuminate\Redis\RedisServiceProvider::class,
        ]],
        'cache' => ['default' => 'array', 'stores' => ['array' => ['driver' => 'array']]],
        'logging' => ['default' => 'errorlog', 'channels' => ['errorlog' => ['driver' => 'errorlog']]],
        'database' => ['redis' => ['client' => 'phpredis', 'default' => ['url' => getenv('REDIS_URL')]]],
        // A job whose worker has lost its connection runs again after `retry_after` seconds.
        'queue' => ['default' => 'redis', 'connections' => ['redis' => ['driver' => 'redis', 'queue' => 'default', 'retry_after' => 5]]],
    ];
    mkdir("$directory/config", recursive: true);
    mkdir("$directory/bootstrap/cache", recursive: true);
    foreach ($files as $name => $values) {
        file_put_contents("$directory/config/$name.php", '<?php return ' . var_export($values, true) . ';');
    }
}

function produce(): never
{
    while (true) {
        $number = (int) (microtime(true) * 1000);
        try {
            Queue::later(random_int(1, 3), new SendMail($number));
            // The client reports some error replies only through this method.
            $client = Redis::connection()->client();
            echo $client->getLastError() ? "ERROR {$client->getLastError()}\n" : "sent $number\n";
            $client->clearLastError();
        } catch (RedisException $error) {
            echo "ERROR {$error->getMessage()}\n";
        }
        usleep(200_000);
    }
}

function queueBacklog(int $count): void
{
    foreach (array_chunk(range(1, $count), 500) as $numbers) {
        Redis::pipeline(fn () => array_map(fn ($number) => Queue::later(1, new SendMail($number)), $numbers));
    }
}

// Each process has its own directory, because each has its own REDIS_URL.
$directory = "$argv[1]/" . getmypid();
configure($directory);
$app = new Foundation\Application($directory);
$app->singleton(Contracts\Console\Kernel::class, Foundation\Console\Kernel::class);
$app->singleton(Contracts\Debug\ExceptionHandler::class, Foundation\Exceptions\Handler::class);
$kernel = $app->make(Contracts\Console\Kernel::class);
$kernel->bootstrap();
// Laravel's other commands would require a database.
$kernel->registerCommand(new WorkCommand($app['queue.worker'], $app['cache.store']));

exit(match ($argv[2]) {
    'producer' => produce(),
    'worker' => $kernel->call('queue:work --sleep=0.2 --tries=0'),
    'backlog' => queueBacklog((int) $argv[3]),
    'work' => $kernel->call("queue:work --memory=2048 --stop-when-empty --max-jobs=$argv[3]"),
});
