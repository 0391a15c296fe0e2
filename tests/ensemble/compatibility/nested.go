// A leader takes a second lock, and works until it loses one of the two.
package main

import (
	"context"
	"fmt"
	"log"
	"os"

	"example.com/shop/coord"
)

func main() {
	client, err := coord.New(coord.Config{Gateways: []string{os.Getenv("COORD_HTTP")}})
	if err != nil {
		log.Fatal(err)
	}
	lead := func(ctx context.Context, _ int64) error {
		return client.WithLock(ctx, "/shop/job", work)
	}
	fmt.Println("lead ended:", client.Lead(context.Background(), "/shop/leader", "anna", lead))
}

func work(ctx context.Context, _ int64) error {
	fmt.Println("working")
	<-ctx.Done()
	return ctx.Err()
}
