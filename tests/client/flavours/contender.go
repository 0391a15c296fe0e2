// Locks or unlocks a go-zookeeper Lock for each line of input, and prints the error or <nil>.
package main

import (
	"bufio"
	"fmt"
	"os"
	"time"

	"github.com/samuel/go-zookeeper/zk"
)

func main() {
	conn, _, err := zk.Connect([]string{os.Args[1]}, 30*time.Second)
	if err != nil {
		panic(err)
	}
	defer conn.Close()
	lock := zk.NewLock(conn, os.Args[2], zk.WorldACL(zk.PermAll))
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		if lines.Text() == "lock" {
			fmt.Println(lock.Lock())
		} else {
			fmt.Println(lock.Unlock())
		}
	}
}
