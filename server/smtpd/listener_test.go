package smtpd

import (
	"context"
	"net/netip"
	"testing"
	"testing/synctest"

	"bsmtpd/mail"
	"bsmtpd/server/smtpd/strict"
	"bsmtpd/spool"
)

// anywhere are the rules of a listener that only tests have: it takes mail for everywhere,
// and looks at messages in any way.
type anywhere struct {
	look func(context.Context, *message) (string, error) // nil: it does not
}

var _ rules = anywhere{}

func (anywhere) connect(netip.Addr) error { return nil }

func (anywhere) mail(*session, *mail.Envelope) error { return nil }

func (anywhere) rcpt(_ *session, to mail.Address) (spool.QueueName, error) {
	return spool.OutboundQueue(to.Domain()), nil
}

func (r anywhere) data(s *session) (sifted, error) {
	out, err := s.tx.sift(nil)
	if r.look == nil || err != nil {
		return out, err
	}
	return out, s.look(func(ctx context.Context, m *message) error {
		fields, err := r.look(ctx, m)
		for range out.targets {
			out.copies = append(out.copies, spool.Copy{PrependHeaders: fields})
		}
		return err
	})
}

// beside is that listener. It knows a command that the edge does not.
func beside() *listener {
	etrn := func(s *session, arg []byte) (strict.Response, bool) {
		if string(arg) != "customer.example" {
			return s.answer(refuse(reasonRelay, 459, mail.Status{}, "not your domain"))
		}
		return strict.Response{Reply: mail.Reply{Code: 250, Text: "its mail is on the way"}}, true
	}
	return &listener{name: "relay", rules: anywhere{}, offers: []string{"ETRN"}, commands: map[string]command{"ETRN": etrn}, receipts: true}
}

// besideTheEdge gives the server a second listener, at its second address.
func (w *world) besideTheEdge(l *listener, change func(*Config)) {
	cfg := defaults(w.t)
	change(&cfg)
	w.made = func(s *Server) { check(w.t, s.add(l, cfg)) }
}

// A reload reaches one listener alone, but for what bounds all of them together.
func TestListenersShareTheLimitsOfConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		edge, other := newPipeNet(), newPipeNet()
		w.net = pipeNets{at: map[string]*pipeNet{"edge:25": edge, "relay:25": other}}
		w.cfg.Listen, w.cfg.GreetWait, w.cfg.MaxPerAddress = []string{"edge:25"}, 0, 2
		w.besideTheEdge(beside(), func(c *Config) {
			c.Listen, c.GreetWait, c.MaxPerAddress, c.MaxMessage = []string{"relay:25"}, 0, 1, 100_000
		})
		w.serve()
		const from = "192.0.2.1"
		open := []*client{edge.dial(t, from).hello(), other.dial(t, from).hello()}
		edge.dial(t, from).want("421 4.7.0 mx.example too many connections from 192.0.2.1")
		other.dial(t, from).want("421 4.7.0 mx.example too many connections from 192.0.2.1")
		synctest.Wait()

		w.cfg.MaxConnections, w.cfg.MaxPerAddress, w.cfg.MaxMessage = 4, 4, 200_000
		check(t, w.srv.SetConfig(w.cfg))
		open = append(open, edge.dial(t, from).hello(), other.dial(t, from).hello())
		open[2].say("MAIL FROM:<> SIZE=200001", "552 5.3.4")
		open[2].say("MAIL FROM:<> SIZE=200000", "250")
		open[3].say("MAIL FROM:<> SIZE=100001", "552 5.3.4")
		edge.dial(t, "198.51.100.1").want("421 4.7.0 mx.example too many connections; try again later")
		other.dial(t, "198.51.100.1").want("421 4.7.0 mx.example too many connections; try again later")
		for _, c := range open {
			c.say("QUIT", "221")
			c.Close()
		}
		w.nothingLeft()
	})
}
