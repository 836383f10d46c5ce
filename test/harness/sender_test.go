package harness

import (
	"bufio"
	"math/rand/v2"
	"net"
	"strings"
	"testing"
)

// A server puts one of three recipients off. The others get the message, and the ledger expects no more than that.
func TestAMessageGoesToThoseWhoWereNotPutOff(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 1))
	for name, send := range map[string]func(*Load, *Talk, *Letter) bool{
		"DATA": (*Load).data,
		"BDAT": func(l *Load, c *Talk, m *Letter) bool { return l.chunks(c, r, []*Letter{m}) },
	} {
		t.Run(name, func(t *testing.T) {
			client, server := net.Pipe()
			defer client.Close()
			taken := make(chan Taken, 1)
			go (&Dialogue{Take: func(m Taken) { taken <- m }, Refuse: func(to string) string {
				if strings.Contains(to, "<b@") {
					return "451 4.3.0 later"
				}
				return ""
			}}).Hold(server)
			c, l := &Talk{client, bufio.NewReader(client), Patience}, &Load{Ledger: NewLedger()}
			c.Reply()
			m := &Letter{N: 1, To: []string{"a@c0.example", "b@c1.example", "c@c2.example"}}
			m.Body = l.Ledger.Compose(r, m.N, 100, m.To)
			if !send(l, c, m) {
				t.Fatal("the connection does not go on")
			}
			if got := <-taken; string(got.Body) != string(m.Body) {
				t.Errorf("the server has got %.80q", got.Body)
			}
			if e := l.Ledger.entries[m.N]; strings.Join(e.To, " ") != "a@c0.example c@c2.example" || !strings.HasPrefix(e.Reply, "250") {
				t.Errorf("the ledger has it for %v, with %q", e.To, e.Reply)
			}
		})
	}
}
