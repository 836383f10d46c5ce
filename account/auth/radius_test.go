package auth

import (
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/text/encoding/charmap"
	"golang.org/x/text/unicode/norm"
	"layeh.com/radius"
	"layeh.com/radius/rfc2865"

	"bsmtpd/mail"
)

// accessServer answers Access-Requests as a test says.
func accessServer(t *testing.T, answer func(p *radius.Packet) (reply *radius.Packet, sign bool)) string {
	conn, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan struct{})
	t.Cleanup(func() { conn.Close(); <-done })
	go func() {
		defer close(done)
		buf := make([]byte, radius.MaxPacketLength)
		for {
			n, from, err := conn.ReadFrom(buf)
			if err != nil {
				return
			}
			p, err := radius.Parse(buf[:n], []byte("s3cret"))
			if err != nil || authentic(buf[:n], []byte("s3cret"), buf[:n], true) != nil {
				t.Errorf("a request is not as it should be: %v", err)
				continue
			}
			reply, sign := answer(p)
			if reply == nil {
				continue
			}
			if sign {
				reply.Add(messageAuthenticator, make([]byte, 16))
				b, _ := reply.MarshalBinary() // with the authenticator of the request
				reply.Set(messageAuthenticator, signed(b, []byte("s3cret")))
			}
			if b, err := reply.Encode(); err == nil {
				conn.WriteTo(b, from)
			}
		}
	}()
	return conn.LocalAddr().String()
}

func (w *world) asksRadius(servers ...RadiusServer) {
	w.cfg.Radius.Servers, w.cfg.Radius.Realm = servers, "@adsl"
	w.desk.SetConfig(w.cfg)
}

func honest(p *radius.Packet) (*radius.Packet, bool) {
	if rfc2865.UserName_GetString(p) == "jansen@adsl" && rfc2865.UserPassword_GetString(p) == "goed zo" {
		return p.Response(radius.CodeAccessAccept), true
	}
	return p.Response(radius.CodeAccessReject), true
}

func TestRadiusKnowsThePasswordsThatAreNotHere(t *testing.T) {
	w := newWorld(t)
	w.account("piet")
	w.password("piet", "goed hier")
	w.cfg.Radius.Authenticator = true
	w.cfg.Radius.Timeout = 10 * time.Second
	w.asksRadius(RadiusServer{Address: accessServer(t, honest), Secret: "s3cret"})
	w.want("jansen@provider.example", "goed zo", home1, "jansen")
	w.want("jansen", "fout", home1, "denied")
	w.want("jansen", strings.Repeat("x", 200), home1, "denied")
	w.want("piet", "goed hier", home1, "piet")
	w.want("piet", "goed zo", home1, "denied") // has one here, so nobody else is asked
}

// Silence, and answers that nobody may believe, say nothing of the password.
func TestASilentRadiusServerIsNoWrongPassword(t *testing.T) {
	silent := func(*radius.Packet) (*radius.Packet, bool) { return nil, false }
	forged := func(p *radius.Packet) (*radius.Packet, bool) {
		r := p.Response(radius.CodeAccessAccept)
		r.Secret = []byte("guessed")
		return r, false
	}
	unsigned := func(p *radius.Packet) (*radius.Packet, bool) { return p.Response(radius.CodeAccessAccept), false }
	for what, answer := range map[string]func(*radius.Packet) (*radius.Packet, bool){"silent": silent, "forged": forged, "unsigned": unsigned} {
		w := newWorld(t)
		w.cfg.Radius.Authenticator = true
		w.asksRadius(RadiusServer{Address: accessServer(t, answer), Secret: "s3cret"})
		if got := w.asks("jansen", "goed zo", home1); !strings.HasPrefix(got, mail.Unavailable.String()) {
			t.Errorf("a %s server: %s", what, got)
		}
		if what == "unsigned" {
			w.cfg.Radius.Authenticator, w.cfg.Radius.Timeout = false, 10*time.Second
			w.desk.SetConfig(w.cfg)
			w.want("jansen", "goed zo", home1, "jansen")
		}
	}
}

func TestTheNextRadiusServerIsAsked(t *testing.T) {
	w := newWorld(t)
	asked := make(chan bool, 100)
	dead := accessServer(t, func(*radius.Packet) (*radius.Packet, bool) { asked <- true; return nil, false })
	w.cfg.Remember = 0
	w.asksRadius(RadiusServer{Address: dead, Secret: "s3cret"}, RadiusServer{Address: accessServer(t, honest), Secret: "s3cret"})
	w.cfg.Radius.Timeout = time.Second
	w.desk.SetConfig(w.cfg)
	for range 5 {
		w.want("jansen", "goed zo", home1, "jansen")
	}
	if n := len(asked); n > radiusTries {
		t.Errorf("the silent server was asked %d times, want it asked last after the first login", n)
	}
}

// Access servers lock a line after a few wrong passwords, and a mail program tries its old one all day.
func TestAPasswordWithAccentsCostsFewQuestions(t *testing.T) {
	latin := func(s string) string {
		s, err := charmap.Windows1252.NewEncoder().String(s)
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	const right, wrong = "Zürich, 5 €", "Genève, 5 €"
	for there, known := range map[string]string{"UTF-8": right, "Windows": latin(right), "a Mac's letters": norm.NFD.String(right)} {
		var asked atomic.Int32
		w := newWorld(t)
		w.cfg.Remember, w.cfg.Radius.Timeout = 0, 10*time.Second
		w.asksRadius(RadiusServer{Secret: "s3cret", Address: accessServer(t, func(p *radius.Packet) (*radius.Packet, bool) {
			asked.Add(1)
			if rfc2865.UserPassword_GetString(p) == known {
				return p.Response(radius.CodeAccessAccept), true
			}
			return p.Response(radius.CodeAccessReject), true
		})})
		for _, one := range []struct {
			program string
			spelt   func(string) string
		}{{"a telephone", strings.Clone}, {"an old Outlook", latin}, {"a Mac", norm.NFD.String}} {
			program, spelt := one.program, one.spelt
			if there == "a Mac's letters" && program != "a Mac" {
				continue // only who types them so gets in, as ever
			}
			for try := range 2 {
				asked.Store(0)
				if _, err := w.desk.ask(t.Context(), "jansen", spelt(right), home1); err != nil {
					t.Errorf("%s, with %s there: %v", program, there, err)
				}
				if n := asked.Load(); n > 2 || try > 0 && n != 1 && there != "a Mac's letters" {
					t.Errorf("%s, with %s there: a right password cost %d questions in round %d", program, there, n, try)
				}
			}
			asked.Store(0)
			if _, err := w.desk.ask(t.Context(), "jansen", spelt(wrong+program), home1); err == nil || asked.Load() > 2 {
				t.Errorf("%s, with %s there: a wrong password cost %d questions: %v", program, there, asked.Load(), err)
			}
		}
	}
}
