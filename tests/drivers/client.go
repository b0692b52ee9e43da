// Repeats a statement with pgx, and prints each result. The arguments are the connection string and the statement.
package main

import (
	"context"
	"fmt"
	"log"
	"net"
	"os"
	"syscall"
	"time"

	"github.com/jackc/pgx/v4/pgxpool"
)

func main() {
	config, err := pgxpool.ParseConfig(os.Args[1])
	if err != nil {
		log.Fatal(err)
	}
	const tcpUserTimeout = 0x12
	dialer := net.Dialer{Timeout: 2 * time.Second, KeepAlive: time.Second}
	dialer.Control = func(_, _ string, socket syscall.RawConn) error {
		return socket.Control(func(fd uintptr) { syscall.SetsockoptInt(int(fd), syscall.IPPROTO_TCP, tcpUserTimeout, 4100) })
	}
	config.ConnConfig.DialFunc = dialer.DialContext
	pool, err := pgxpool.ConnectConfig(context.Background(), config)
	if err != nil {
		log.Fatal(err)
	}
	for ; ; time.Sleep(20 * time.Millisecond) {
		var member, at string
		if err := pool.QueryRow(context.Background(), os.Args[2]).Scan(&member, &at); err != nil {
			log.Print(err)
		} else {
			fmt.Printf("%s|%s\n", member, at)
		}
	}
}
