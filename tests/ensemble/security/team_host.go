// Reads lines of a verb and a path, carries each out with go-zookeeper, and prints "done" or the
// error. `connect` comes from docs/examples/go-zookeeper/dialer.go.
package main

import (
	"bufio"
	"fmt"
	"os"
	"strings"

	"github.com/go-zookeeper/zk"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func obey(conn *zk.Conn, verb, path string) (err error) {
	acl := zk.WorldACL(zk.PermAll)
	switch verb {
	case "lock", "elect": // the library elects by its lock
		lock := zk.NewLock(conn, path, acl)
		if err = lock.Lock(); err == nil {
			err = lock.Unlock()
		}
	case "publish":
		if _, err = conn.Create(path, []byte("1"), 0, acl); err == zk.ErrNodeExists {
			_, err = conn.Set(path, []byte("1"), -1)
		}
	default:
		_, _, err = conn.Get(path)
	}
	return err
}

func main() {
	conn, _, err := connect(strings.Split(os.Args[1], ","), must(os.ReadFile(os.Args[3])))
	defer must(conn, err).Close()
	must(0, conn.AddAuth("digest", []byte(os.Args[2])))
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		verb, path, _ := strings.Cut(lines.Text(), " ")
		if err := obey(conn, verb, path); err != nil {
			fmt.Println(err)
		} else {
			fmt.Println("done")
		}
	}
}
