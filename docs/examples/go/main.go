// Shop watches its settings, migrates under a lock, and stands for election.
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"example.com/shop/coord"
)

func main() {
	if len(os.Args) != 2 {
		log.Fatal("usage: shop NAME")
	}
	client, err := newClient()
	if err != nil {
		log.Fatal(err)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	results := make(chan error)
	go func() { results <- client.Watch(ctx, "/shop/settings", showSettings) }()
	go func() { results <- client.WatchLeader(ctx, "/shop/leader", showLeader) }()
	go func() { results <- serve(ctx, client, os.Args[1]) }()

	// Wait for all three, so that the lock is released before the process exits.
	status := 0
	for range 3 {
		if err := <-results; err != nil && !errors.Is(err, context.Canceled) {
			log.Print(err)
			status = 1
		}
		stop()
	}
	os.Exit(status)
}

func newClient() (*coord.Client, error) {
	config := coord.Config{Gateways: strings.Split(os.Getenv("COORD_HTTP"), ",")}
	login := strings.TrimPrefix(os.Getenv("COORD_AUTH"), "digest:")
	config.User, config.Password, _ = strings.Cut(login, ":")
	if file := os.Getenv("COORD_HTTP_CA"); file != "" {
		pem, err := os.ReadFile(file)
		if err != nil {
			return nil, err
		}
		config.TLS = &tls.Config{RootCAs: x509.NewCertPool()}
		if !config.TLS.RootCAs.AppendCertsFromPEM(pem) {
			return nil, fmt.Errorf("%s contains no certificate", file)
		}
	}
	return coord.New(config)
}

func serve(ctx context.Context, client *coord.Client, name string) error {
	if err := client.WithLock(ctx, "/shop/migration", migrate); err != nil {
		return err
	}
	return client.Lead(ctx, "/shop/leader", name, lead)
}

func migrate(ctx context.Context, token int64) error {
	fmt.Println("migrating", token)
	return nil
}

func lead(ctx context.Context, token int64) error {
	defer fmt.Println("stopped", token)
	for ctx.Err() == nil {
		fmt.Println("leading", token)
		select {
		case <-ctx.Done():
		case <-time.After(time.Second):
		}
	}
	return ctx.Err()
}

func showSettings(data []byte, exists bool) {
	if !exists {
		data = []byte("(none)")
	}
	fmt.Printf("settings: %s\n", data)
}

func showLeader(name string) {
	if name == "" {
		name = "(none)"
	}
	fmt.Println("leader:", name)
}
