package main

import (
	"bufio"
	"net"
	"strings"
	"testing"
	"testing/synctest"
)

// TestACustomersServerAnswersAMessageBeforeItHasTheNext: the beginning of the next one
// comes in the same segment, as it does on a line that is full.
func TestACustomersServerAnswersAMessageBeforeItHasTheNext(t *testing.T) {
	for _, ending := range []struct{ name, whole, begun string }{
		{"in a body", "MAIL FROM:<>\r\nRCPT TO:<a@b>\r\nBDAT 3 LAST\r\nx\r\n", "MAIL FROM:<>\r\nRCPT TO:<a@b>\r\nBDAT 1000 LAST\r\nx"},
		{"in a command", "MAIL FROM:<>\r\nRCPT TO:<a@b>\r\nBDAT 3 LAST\r\nx\r\n", "MAIL FR"},
	} {
		t.Run(ending.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				near, far := net.Pipe()
				k := &customers{took: func(arrival) {}, open: map[net.Conn]bool{}}
				k.wg.Go(func() { k.converse(far) })
				defer k.wg.Wait()
				defer near.Close()
				replies := bufio.NewReader(near)
				hear := func() string {
					text, err := replies.ReadString('\n')
					if err != nil {
						t.Fatal(err)
					}
					return text
				}
				hear()
				go near.Write([]byte(ending.whole + ending.begun))
				for range 2 {
					hear()
				}
				// Nothing more is ever sent: a server that waits for it hangs here.
				if got := hear(); !strings.Contains(got, "kept") {
					t.Errorf("unexpected reply to the message: %q", got)
				}
			})
		})
	}
}
