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

// acceptAllHandler is a handler that accepts mail for any domain and runs an arbitrary scan function.
type acceptAllHandler struct {
	scan func(context.Context, *scannedMessage) (string, error) // returns the headers to prepend; nil disables scanning
}

var _ handler = acceptAllHandler{}

func (acceptAllHandler) connect(netip.Addr) error { return nil }

func (acceptAllHandler) mail(*session, *mail.Envelope) error { return nil }

func (acceptAllHandler) rcpt(_ *session, to mail.Address) (spool.QueueName, error) {
	return spool.OutboundQueue(to.Domain()), nil
}

func (h acceptAllHandler) data(s *session) (routedMessage, error) {
	out, err := s.tx.routeRecipients(nil)
	if h.scan == nil || err != nil {
		return out, err
	}
	return out, s.scanMessage(func(ctx context.Context, m *scannedMessage) error {
		headers, err := h.scan(ctx, m)
		for range out.targets {
			out.copies = append(out.copies, spool.Copy{PrependHeaders: headers})
		}
		return err
	})
}

// newSecondListener returns a listener with an acceptAllHandler and its own ETRN command.
func newSecondListener() *listener {
	etrn := func(s *session, arg []byte) (strict.Response, bool) {
		if string(arg) != "customer.example" {
			return s.rejectCommand(reject(reasonRelay, 459, mail.Status{}, "not your domain"))
		}
		return strict.Response{Code: 250, Text: "its mail is on the way"}, true
	}
	return &listener{name: "relay", handler: acceptAllHandler{}, extensions: []string{"ETRN"}, commands: map[string]commandFunc{"ETRN": etrn}, allowDSN: true}
}

// addSecondListener makes serve add l, which dialAt(1) connects to.
func (f *fixture) addSecondListener(l *listener, change func(*Config)) {
	cfg := defaultConfig(f.t)
	change(&cfg)
	f.beforeListen = func(s *Server) { check(f.t, s.addListener(l, cfg)) }
}

// SetConfig affects only the MX listener, except for the limits that all listeners share.
func TestListenersShareTheLimitsOfConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		mx, other := newPipeNet(), newPipeNet()
		f.net = pipeNets{byAddr: map[string]*pipeNet{"edge:25": mx, "relay:25": other}}
		f.cfg.Listen, f.cfg.GreetWait, f.cfg.MaxPerAddress = []string{"edge:25"}, 0, 2
		f.addSecondListener(newSecondListener(), func(c *Config) {
			c.Listen, c.GreetWait, c.MaxPerAddress, c.MaxMessage = []string{"relay:25"}, 0, 1, 100_000
		})
		f.serve()
		const from = "192.0.2.1"
		open := []*client{mx.dial(t, from).hello(), other.dial(t, from).hello()}
		mx.dial(t, from).want("421 4.7.0 mx.example too many connections from 192.0.2.1")
		other.dial(t, from).want("421 4.7.0 mx.example too many connections from 192.0.2.1")
		synctest.Wait()

		f.cfg.MaxConnections, f.cfg.MaxPerAddress, f.cfg.MaxMessage = 4, 4, 200_000
		check(t, f.srv.SetConfig(f.cfg))
		open = append(open, mx.dial(t, from).hello(), other.dial(t, from).hello())
		open[2].cmd("MAIL FROM:<> SIZE=200001", "552 5.3.4")
		open[2].cmd("MAIL FROM:<> SIZE=200000", "250")
		open[3].cmd("MAIL FROM:<> SIZE=100001", "552 5.3.4")
		mx.dial(t, "198.51.100.1").want("421 4.7.0 mx.example too many connections; try again later")
		other.dial(t, "198.51.100.1").want("421 4.7.0 mx.example too many connections; try again later")
		for _, c := range open {
			c.cmd("QUIT", "221")
			c.Close()
		}
		f.wantClean()
	})
}
