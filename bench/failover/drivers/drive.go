// Writes with the manual's pool of redigo. bench/failover/clients.py has the rules.
package main

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
	"time"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func main() {
	authority := x509.NewCertPool()
	authority.AppendCertsFromPEM(must(os.ReadFile("ca.pem")))
	pool := newPool(&tls.Config{RootCAs: authority})
	interval := must(time.ParseDuration(os.Getenv("INTERVAL_SECONDS") + "s"))
	acknowledged, errors := must(os.Create("acknowledged")), must(os.Create("errors"))
	for number := 0; ; number++ {
		due, token := time.Now().Add(interval), fmt.Sprintf("<redigo-%d>", number)
		connection := pool.Get()
		_, err := connection.Do("INCR", token)
		connection.Close()
		if now := float64(time.Now().UnixMicro()) / 1e6; err == nil {
			fmt.Fprintf(acknowledged, "%s %f\n", token, now)
		} else {
			fmt.Printf("%f %s %v\n", now, token, err)
			fmt.Fprintf(errors, "%s %f\n", token, now)
		}
		time.Sleep(time.Until(due))
	}
}
