// Three goroutines share a client and take one lock in turns, until SIGTERM.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"os/signal"
	"strings"
	"sync"
	"syscall"
	"time"

	"example.com/shop/coord"
)

func main() {
	user, password, _ := strings.Cut(strings.TrimPrefix(os.Getenv("COORD_AUTH"), "digest:"), ":")
	gateways := strings.Split(os.Getenv("COORD_HTTP"), ",")
	client, err := coord.New(coord.Config{Gateways: gateways, User: user, Password: password})
	check(err)
	journal, err := os.OpenFile(os.Args[1], os.O_WRONLY|os.O_APPEND, 0)
	check(err)
	work := func(_ context.Context, token int64) error {
		fmt.Fprintln(journal, "enter go", token)
		time.Sleep(20 * time.Millisecond)
		_, err := fmt.Fprintln(journal, "leave go", token)
		return err
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	var group sync.WaitGroup
	for i := 0; i < 3; i++ {
		group.Add(1)
		go func() {
			defer group.Done()
			for ctx.Err() == nil {
				check(client.WithLock(ctx, os.Args[2], work))
			}
		}()
	}
	group.Wait()
}

func check(err error) {
	if err != nil && !errors.Is(err, context.Canceled) {
		log.Fatal(err)
	}
}
