package main

import (
	"bufio"
	"net"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// A customer server must acknowledge a message even if the start of the next one arrives in the same segment, as
// happens on a saturated link.
func TestCustomerServerRepliesBeforeNextMessageIsComplete(t *testing.T) {
	for _, tc := range []struct{ name, complete, partial string }{
		{"in a body", "MAIL FROM:<>\r\nRCPT TO:<a@b>\r\nBDAT 3 LAST\r\nx\r\n", "MAIL FROM:<>\r\nRCPT TO:<a@b>\r\nBDAT 1000 LAST\r\nx"},
		{"in a command", "MAIL FROM:<>\r\nRCPT TO:<a@b>\r\nBDAT 3 LAST\r\nx\r\n", "MAIL FR"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				client, conn := net.Pipe()
				cs := &customerServers{onMessage: func(arrival) {}, conns: map[net.Conn]bool{}}
				cs.wg.Go(func() { cs.serveConn(conn) })
				defer cs.wg.Wait()
				defer client.Close()
				replies := bufio.NewReader(client)
				readLine := func() string {
					text, err := replies.ReadString('\n')
					if err != nil {
						t.Fatal(err)
					}
					return text
				}
				readLine()
				go client.Write([]byte(tc.complete + tc.partial))
				for range 2 {
					readLine()
				}
				// The client sends nothing more, so this read hangs if the server waits for the rest before
				// replying.
				if got := readLine(); !strings.Contains(got, "kept") {
					t.Errorf("unexpected reply to the message: %q", got)
				}
			})
		})
	}
}

func TestContentScannerLimitsConcurrentScans(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		scanner, start := newContentScanner(time.Second, 10), time.Now()
		var wg sync.WaitGroup
		for range 21 {
			wg.Go(scanner.scan)
		}
		wg.Wait()
		if got := time.Since(start); got != 3*time.Second {
			t.Errorf("21 scans took %s, want 3s", got)
		}
	})
}
