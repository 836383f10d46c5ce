package interop

import (
	"context"
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"layeh.com/radius"
	"layeh.com/radius/rfc2865"
	"layeh.com/radius/rfc2866"

	"bsmtpd/api/client"
	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// accountingStart returns an encoded RADIUS Accounting-Request with the status Start.
func accountingStart(login, session, secret string) []byte {
	p := radius.New(radius.CodeAccountingRequest, []byte(secret))
	rfc2866.AcctStatusType_Set(p, rfc2866.AcctStatusType_Value_Start)
	rfc2865.UserName_SetString(p, login)
	rfc2866.AcctSessionID_SetString(p, session)
	rfc2865.NASIdentifier_SetString(p, "nas1")
	rfc2865.FramedIPAddress_Set(p, net.IPv4(127, 0, 0, 1))
	b, err := p.Encode()
	if err != nil {
		panic(err)
	}
	return b
}

// sendPackets sends datagrams to the RADIUS port and returns the number of responses.
func (s *server) sendPackets(packets [][]byte) (responses int) {
	s.t.Helper()
	c, err := net.Dial("udp", s.RADIUS())
	if err != nil {
		s.t.Fatal(err)
	}
	defer c.Close()
	for _, p := range packets {
		c.Write(p)
	}
	c.SetReadDeadline(time.Now().Add(200 * time.Millisecond))
	for b := make([]byte, 4096); ; responses++ {
		if _, err := c.Read(b); err != nil {
			return responses
		}
	}
}

func TestRADIUSGarbageIsNotAnswered(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	harness.Need(t, "radclient", "freeradius-utils")
	s := startServer(t, nil)
	s.addCustomer("jansen", "127.0.0.1:1")
	valid := accountingStart("jansen", "s1", "testing123")
	mutate := func(change func(b []byte)) []byte {
		b := append([]byte(nil), valid...)
		change(b)
		return b
	}
	garbage := map[string][]byte{
		"empty":                 {},
		"one octet":             {4},
		"a header only":         valid[:20],
		"cut short":             valid[:len(valid)-5],
		"a length that lies":    mutate(func(b []byte) { b[2], b[3] = 0xff, 0xff }),
		"an attribute of none":  mutate(func(b []byte) { b[21] = 0 }),
		"an attribute too long": mutate(func(b []byte) { b[21] = 255 }),
		"a wrong authenticator": mutate(func(b []byte) { b[10] ^= 1 }),
		"another code":          mutate(func(b []byte) { b[0] = 1 }),
		"a wrong secret":        accountingStart("jansen", "s1", "guess"),
		"the largest packet":    make([]byte, 60_000),
	}
	for name, packet := range garbage {
		if n := s.sendPackets([][]byte{packet}); n != 0 {
			t.Errorf("%s: %d answers", name, n)
		}
	}
	var randomPackets [][]byte
	for i := range 2000 {
		randomPackets = append(randomPackets, harness.RandomBytes(uint64(i), i%1000))
	}
	if n := s.sendPackets(randomPackets); n != 0 {
		t.Errorf("random bytes: %d answers", n)
	}
	r := s.Try("login", "list", "jansen")
	if r.Code != 3 {
		t.Errorf("garbage was believed: %+v", r)
	}
	if s.radclient(1, "guess", "Acct-Status-Type=Start,User-Name=jansen,Acct-Session-Id=s1") {
		t.Error("a wrong secret was answered")
	}
	s.sendRADIUSStart("jansen", "s1")
	if got := s.CLI("login", "list", "--online"); !strings.Contains(got, "jansen") {
		t.Errorf("login list: %s", got)
	}
	s.checkHealthy()
}

// A flood of logins for known and unknown users consumes no more than the bounded RADIUS queue. Mail is still
// accepted, and each queued message is pushed once.
func TestARADIUSFloodIsSurvived(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	harness.Need(t, "radclient", "freeradius-utils")
	dest := newSink(t)
	s := startServer(t, harness.Settings{"login.radius.queue": 100})
	s.addCustomer("jansen", "127.0.0.1:1")
	expectQueued(t, s.send(newMessage("kept", "info@jansen.example")))
	s.WaitDeferred("jansen", 1)
	s.CLI("account", "set", "jansen", "--route", dest.addr)
	done := make(chan int)
	for sender := range 4 {
		go func() {
			var packets [][]byte
			for i := range 5000 {
				login := fmt.Sprintf("nobody%d", i)
				if i%10 == 0 {
					login = "jansen"
				}
				packets = append(packets, accountingStart(login, fmt.Sprintf("f%d-%d", sender, i), "testing123"))
			}
			done <- s.sendPackets(packets)
		}()
	}
	expectQueued(t, s.send(newMessage("meanwhile", "info@jansen.example")))
	responses := 0
	for range 4 {
		responses += <-done
	}
	for _, want := range []string{"kept", "meanwhile"} {
		if got := string(dest.next().Body); !strings.Contains(got, "Subject: "+want+"\r\n") {
			t.Errorf("got %q, want %s", got, want)
		}
	}
	s.WaitEmpty("jansen")
	dest.expectNone()
	harness.Until(t, "RADIUS is answered after the flood", func() bool {
		return s.radclient(1, "testing123", "Acct-Status-Type=Stop,NAS-Identifier=nas1,User-Name=jansen,Acct-Session-Id=last")
	})
	t.Logf("%d of 20000 were answered; the server had %d MiB at most", responses, s.peakMemoryMiB())
	for p, err := range s.API.Logins(context.Background(), false, false, client.Page{}) {
		if err != nil || p.Login != "jansen" {
			t.Errorf("login %q is known, %v", p.Login, err)
		}
	}
	s.checkHealthy()
}
