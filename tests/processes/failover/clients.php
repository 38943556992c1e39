<?php
// clients.php PACKAGE WAY: the PHP clients of trial.py. After an error the client is made anew, as in the next request.

[, $package, $way] = $argv;
$hosts = explode(',', getenv('NODES'));
$port = (int) getenv('PORT');
$password = getenv('PASSWORD') ?: null;
$tls = getenv('CA') ? ['cafile' => getenv('CA')] : null;

function phpredis_at(string $host, int $port): Redis
{
    global $password, $tls;
    $redis = new Redis();
    $redis->connect($tls ? "tls://$host" : $host, $port, 1, null, 0, 5, $tls ? ['stream' => $tls] : []);
    $password && $redis->auth($password);
    return $redis;
}

function phpredis(): Redis|RedisCluster
{
    global $way, $hosts, $port, $password, $tls;
    if ($way === 'cluster') {
        return new RedisCluster(null, array_map(fn ($host) => "$host:$port", $hosts), 1, 5, false, $password, $tls);
    }
    if ($way !== 'sentinel') {
        return phpredis_at($hosts[0], $port);
    }
    foreach ($hosts as $host) {
        try {
            $master = phpredis_at($host, $port)->rawCommand('SENTINEL', 'get-master-addr-by-name', 'quorate');
            return phpredis_at($master[0], (int) $master[1]);
        } catch (RedisException $error) {
            continue;
        }
    }
    throw $error;
}

function predis(): Predis\Client
{
    global $way, $hosts, $port, $password, $tls;
    require_once 'Predis/Autoloader.php';
    Predis\Autoloader::register();
    $parameters = ['timeout' => 1, 'read_write_timeout' => 5];
    $parameters += ($password ? ['password' => $password] : []) + ($tls ? ['scheme' => 'tls', 'ssl' => $tls] : []);
    $nodes = array_map(fn ($host) => ['host' => $host, 'port' => $port] + $parameters, $hosts);
    return match ($way) {
        // Predis drops the password from the arrays of sentinels, but not from these objects.
        'sentinel' => new Predis\Client(
            array_map(fn ($node) => new Predis\Connection\Parameters($node), $nodes),
            ['replication' => 'sentinel', 'service' => 'quorate', 'parameters' => $parameters],
        ),
        'cluster' => new Predis\Client($nodes, ['cluster' => 'redis', 'parameters' => $parameters]),
        default => new Predis\Client($nodes[0]),
    };
}

for ($number = 1, $client = null; ; $number++) {
    try {
        $client ??= $package();
        // phpredis returns false for some errors.
        $client->set("$package/$way:$number", $number) or throw new Exception($client->getLastError());
        echo "ok $number\n";
    } catch (Exception $error) {
        $client = null;
        echo "error $number ", preg_replace('/\s+/', ' ', $error->getMessage()), "\n";
    }
    usleep(100_000);
}
