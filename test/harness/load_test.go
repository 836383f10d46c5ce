package harness

import (
	"bufio"
	"math/rand/v2"
	"net"
	"strings"
	"testing"
)

// The server defers one of three recipients. The message is sent to the other two, and the ledger expects delivery
// only to them.
func TestMessageIsSentToRecipientsNotDeferred(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 1))
	for name, send := range map[string]func(*Load, *SMTPClient, *Message) bool{
		"DATA": (*Load).sendPipelined,
		"BDAT": func(l *Load, c *SMTPClient, m *Message) bool { return l.sendBDAT(c, r, []*Message{m}) },
	} {
		t.Run(name, func(t *testing.T) {
			client, server := net.Pipe()
			defer client.Close()
			received := make(chan ReceivedMessage, 1)
			go (&SMTPSink{OnMessage: func(m ReceivedMessage) { received <- m }, RejectRcpt: func(to string) string {
				if strings.Contains(to, "<b@") {
					return "451 4.3.0 later"
				}
				return ""
			}}).Serve(server)
			c, l := &SMTPClient{client, bufio.NewReader(client), DefaultReplyTimeout}, &Load{Ledger: NewLedger()}
			c.ReadReply()
			m := &Message{N: 1, To: []string{"a@c0.example", "b@c1.example", "c@c2.example"}}
			m.Body = l.Ledger.Compose(r, m.N, 100, m.To)
			if !send(l, c, m) {
				t.Fatal("the connection does not go on")
			}
			if got := <-received; string(got.Body) != string(m.Body) {
				t.Errorf("the server has got %.80q", got.Body)
			}
			if e := l.Ledger.entries[m.N]; strings.Join(e.To, " ") != "a@c0.example c@c2.example" || !strings.HasPrefix(e.Reply, "250") {
				t.Errorf("the ledger has it for %v, with %q", e.To, e.Reply)
			}
		})
	}
}
