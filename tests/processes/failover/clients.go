// clients.go PACKAGE WAY: the Go client of trial.py.
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"
)

func trust(file string) *tls.Config {
	if file == "" {
		return nil
	}
	pem, err := os.ReadFile(file)
	roots := x509.NewCertPool()
	if err != nil || !roots.AppendCertsFromPEM(pem) {
		log.Fatalf("%s has no certificate: %v", file, err)
	}
	return &tls.Config{RootCAs: roots}
}

func connect(way string) redis.UniversalClient {
	var nodes []string
	for _, host := range strings.Split(os.Getenv("NODES"), ",") {
		nodes = append(nodes, host+":"+os.Getenv("PORT"))
	}
	password, config := os.Getenv("PASSWORD"), trust(os.Getenv("CA"))
	if way == "cluster" {
		return redis.NewClusterClient(&redis.ClusterOptions{
			Addrs: nodes, Password: password, TLSConfig: config, DialTimeout: time.Second,
			ClusterStateReloadInterval: time.Second,
		})
	}
	return redis.NewFailoverClient(&redis.FailoverOptions{
		MasterName: "quorate", SentinelAddrs: nodes,
		Password: password, SentinelPassword: password, TLSConfig: config, DialTimeout: time.Second,
	})
}

func main() {
	name, way := os.Args[1], os.Args[2]
	client := connect(way)
	for number := 1; ; number++ {
		key := fmt.Sprintf("%s/%s:%d", name, way, number)
		if err := client.Set(context.Background(), key, number, 0).Err(); err != nil {
			fmt.Println("error", number, err)
		} else {
			fmt.Println("ok", number)
		}
		time.Sleep(100 * time.Millisecond)
	}
}
