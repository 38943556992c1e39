// Clients.java PACKAGE WAY: the Java client of trial.py.

import java.io.File;
import java.time.Duration;
import java.util.Arrays;
import java.util.stream.Collectors;
import redis.clients.jedis.*;
import redis.clients.jedis.exceptions.JedisException;

class Clients {
    static SslOptions trust(String file) throws Exception {
        if (file == null) {
            return null;
        }
        var store = File.createTempFile("trust", "", new File("."));
        store.delete();
        var keytool = "keytool -importcert -noprompt -file " + file + " -keystore " + store + " -storepass changeit";
        if (new ProcessBuilder(keytool.split(" ")).start().waitFor() != 0) {
            throw new IllegalStateException("this has failed: " + keytool);
        }
        return SslOptions.builder().truststore(store, "changeit".toCharArray()).build();
    }

    static UnifiedJedis connect(String way) throws Exception {
        var port = Integer.parseInt(System.getenv("PORT"));
        var nodes = Arrays.stream(System.getenv("NODES").split(",")).map(host -> new HostAndPort(host, port)).collect(Collectors.toSet());
        var tls = trust(System.getenv("CA"));
        var config = DefaultJedisClientConfig.builder().password(System.getenv("PASSWORD")).sslOptions(tls).build();
        if (way.equals("cluster")) {
            return RedisClusterClient.builder().nodes(nodes).clientConfig(config).topologyRefreshPeriod(Duration.ofSeconds(1)).build();
        }
        return RedisSentinelClient.builder().masterName("quorate").sentinels(nodes).clientConfig(config).sentinelClientConfig(config).build();
    }

    public static void main(String[] args) throws Exception {
        var client = connect(args[1]);
        for (var number = 1; ; number++) {
            try {
                client.set(args[0] + "/" + args[1] + ":" + number, String.valueOf(number));
                System.out.println("ok " + number);
            } catch (JedisException error) {
                System.out.println("error " + number + " " + error.getMessage());
            }
            Thread.sleep(100);
        }
    }
}
