package loginevents

import (
	"bytes"
	"context"
	"crypto/hmac"
	"crypto/md5"
	"fmt"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"layeh.com/radius"
	"layeh.com/radius/rfc2865"
	"layeh.com/radius/rfc2866"
	"layeh.com/radius/rfc2869"
	"layeh.com/radius/rfc6911"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
)

const (
	start   = rfc2866.AcctStatusType_Value_Start
	stop    = rfc2866.AcctStatusType_Value_Stop
	interim = rfc2866.AcctStatusType_Value_InterimUpdate
)

func TestEveryAccountingRecordBecomesItsEvent(t *testing.T) {
	withFixture(t, func(f *fixture) {
		for _, status := range []rfc2866.AcctStatusType{start, stop, interim,
			rfc2866.AcctStatusType_Value_AccountingOn, rfc2866.AcctStatusType_Value_AccountingOff} {
			raw := encode(t, f.packet(status))
			if reply := f.send(raw); !radius.IsAuthenticResponse(reply, raw, []byte(DefaultSecret)) || reply[0] != byte(radius.CodeAccountingResponse) {
				t.Fatalf("%v: reply %x", status, reply)
			}
		}
		session := directory.Event{Login: "jansen", Address: netip.MustParseAddr("192.0.2.10"), NAS: "nas1", Session: "s1", Source: "radius"}
		server := session
		server.Login, session.UserName = "", directory.UserName{Full: "Jansen@example.net", Bare: "Jansen"}
		var want []directory.Event
		for kind := directory.EventStart; kind <= directory.EventOff; kind++ {
			e := session
			if kind >= directory.EventOn {
				e = server
			}
			e.Kind = kind
			want = append(want, e)
		}
		if got := f.recorder.recorded(); !reflect.DeepEqual(got, want) {
			t.Fatalf("events = %+v\nwant %+v", got, want)
		}
		if !strings.Contains(f.log.String(), "event=start outcome=triggered login=jansen source=radius from=127.0.0.1:4000 address=192.0.2.10") {
			t.Errorf("log: %s", f.log)
		}
	})
}

func TestWithoutACommitThereIsNoAnswerAndTheNextTryCounts(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.recorder.respond = func(n int, e directory.Event) (directory.EventResult, error) {
			if n == 1 {
				return directory.EventResult{}, errLeader
			}
			return directory.EventResult{Login: e.Login, TriggersPush: true}, nil
		}
		raw := encode(t, f.packet(start))
		if reply := f.send(raw); reply != nil {
			t.Fatalf("answered before it was committed: %x", reply)
		}
		if reply := f.send(raw); reply == nil {
			t.Fatal("the retransmission got no answer")
		}
		if f.count("login_events_total", "radius", "failed") != 1 || f.count("radius_dropped_total", "failed") != 1 {
			t.Error("not counted")
		}
	})
}

func TestARetransmissionIsNotAppliedTwice(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.recorder.delay = time.Second
		raw := encode(t, f.packet(start))
		for range 3 {
			if reply := f.send(raw); reply != nil {
				t.Fatal("answered while in flight")
			}
		}
		time.Sleep(time.Second)
		synctest.Wait()
		first := f.received()
		if first == nil || f.received() != nil {
			t.Fatal("want one answer")
		}
		time.Sleep(replyTTL - time.Second)
		if again := f.send(raw); !bytes.Equal(again, first) {
			t.Fatalf("from memory: %x, want %x", again, first)
		}
		if n := len(f.recorder.recorded()); n != 1 || f.count("radius_retransmitted_total") != 3 {
			t.Fatalf("applied %d times", n)
		}
		time.Sleep(replyTTL)
		f.send(raw)
		time.Sleep(time.Second)
		synctest.Wait()
		if n := len(f.recorder.recorded()); n != 2 {
			t.Fatalf("%d events after the cached reply expired, want 2; the directory detects such duplicates", n)
		}
	})
}

func TestUselessPacketsAreDroppedAndCounted(t *testing.T) {
	withFixture(t, func(f *fixture) {
		secret := func(s string) func(*radius.Packet) { return func(p *radius.Packet) { p.Secret = []byte(s) } }
		good := encode(t, f.packet(start))
		broken := encode(t, &radius.Packet{Code: radius.CodeAccountingRequest, Secret: []byte(DefaultSecret),
			Attributes: radius.Attributes{{Type: 40, Attribute: []byte{0, 0, 0, 1}}}})
		broken[21] = 3 // the attribute ends before the packet does
		sum := md5.New()
		sum.Write(broken[:4])
		sum.Write(make([]byte, 16))
		sum.Write(broken[20:])
		sum.Write([]byte(DefaultSecret))
		copy(broken[4:], sum.Sum(nil))
		for _, c := range []struct {
			reason, from string
			packet       []byte
		}{
			{dropAuthenticator, "127.0.0.1:1", encode(t, f.packet(start, secret("guess")))},
			{dropAuthenticator, "192.0.2.9:1", good},
			{dropClient, "198.51.100.1:1", good},
			{dropClient, "[2001:db8::1]:1", good},
			{dropMalformed, "127.0.0.1:1", []byte("hello")},
			{dropMalformed, "127.0.0.1:1", nil},
			{dropMalformed, "127.0.0.1:1", good[:30]},
			{dropMalformed, "127.0.0.1:1", broken},
			{dropCode, "127.0.0.1:1", append([]byte{1}, good[1:]...)},
			{dropAuthenticator, "127.0.0.1:1", append([]byte{12}, good[1:]...)},
		} {
			before := f.count("radius_dropped_total", c.reason)
			if reply := f.sendFrom(c.packet, c.from); reply != nil {
				t.Errorf("%s: answered %x", c.reason, reply)
			}
			if f.count("radius_dropped_total", c.reason) != before+1 {
				t.Errorf("%s from %s not counted", c.reason, c.from)
			}
		}
		if len(f.recorder.recorded()) != 0 || strings.Contains(f.log.String(), DefaultSecret) || strings.Contains(f.log.String(), "verborgen") {
			t.Errorf("events = %v; log %s", f.recorder.recorded(), f.log)
		}
		if n := strings.Count(f.log.String(), "reason=malformed"); n != 1 {
			t.Errorf("%d lines for one reason in one moment", n)
		}
		if f.sendFrom(encode(t, f.packet(start, secret("verborgen"))), "192.0.2.9:1") == nil {
			t.Error("a client with its own secret is not answered")
		}
	})
}

func TestWhatCanNeverBeRecordedIsAnswered(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.recorder.respond = func(int, directory.Event) (directory.EventResult, error) {
			return directory.EventResult{}, mail.Fail(mail.Invalid, "no")
		}
		for name, p := range map[string]*radius.Packet{
			"a tunnel":          f.packet(9),
			"no name":           f.packet(start, func(p *radius.Packet) { p.Del(rfc2865.UserName_Type) }),
			"an impossible one": f.packet(start, func(p *radius.Packet) { rfc2865.UserName_SetString(p, "../etc") }),
			"a refused event":   f.packet(start),
			"no status":         f.packet(start, func(p *radius.Packet) { p.Del(rfc2866.AcctStatusType_Type) }),
		} {
			if f.send(encode(t, p)) == nil {
				t.Errorf("%s: no answer", name)
			}
		}
		if f.count("login_events_total", "unknown") != 2 || f.count("login_events_total", "refused") != 1 || f.count("radius_dropped_total", dropStatus) != 1 {
			t.Error("not counted")
		}
	})
}

func TestProxyStateAndPaddingAndStatusServer(t *testing.T) {
	withFixture(t, func(f *fixture) {
		raw := encode(t, f.packet(start, func(p *radius.Packet) {
			rfc2865.ProxyState_AddString(p, "one")
			rfc2865.ProxyState_AddString(p, "two")
		}))
		reply, err := radius.Parse(f.send(append(raw, "padding"...)), []byte(DefaultSecret))
		if err != nil || len(reply.Attributes) != 2 {
			t.Fatalf("reply %+v %v", reply, err)
		}
		if got, _ := rfc2865.ProxyState_GetStrings(reply); !slices.Equal(got, []string{"one", "two"}) {
			t.Errorf("Proxy-State %q", got)
		}
		p := &radius.Packet{Code: radius.CodeStatusServer, Identifier: 200, Secret: []byte(DefaultSecret)}
		rfc2865.NASIdentifier_SetString(p, "proxy")
		rfc2869.MessageAuthenticator_Set(p, make([]byte, 16))
		raw = encode(t, p)
		mac := hmac.New(md5.New, p.Secret)
		mac.Write(raw)
		rfc2869.MessageAuthenticator_Set(p, mac.Sum(nil))
		raw = encode(t, p)
		answer := f.send(raw)
		if !radius.IsAuthenticResponse(answer, raw, p.Secret) {
			t.Fatal("Status-Server has no answer")
		}
		// The signature covers the response with the request's authenticator (RFC 5997 section 3).
		signed := append([]byte(nil), answer...)
		copy(signed[4:20], raw[4:20])
		clear(signed[22:38])
		mac = hmac.New(md5.New, p.Secret)
		mac.Write(signed)
		if answer[20] != byte(rfc2869.MessageAuthenticator_Type) || !hmac.Equal(mac.Sum(nil), answer[22:38]) {
			t.Errorf("a proxy that wants signed answers takes this server for dead: %x", answer)
		}
		raw[len(raw)-1] ^= 1
		if f.send(raw) != nil {
			t.Error("a forged Status-Server has an answer")
		}
	})
}

func TestAFloodIsDroppedAndTheServerLives(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.recorder.delay = time.Second
		for range 50 {
			f.send(encode(t, f.packet(start)))
		}
		if got := f.count("radius_dropped_total", dropFlood); got != 50-4-8 {
			t.Errorf("dropped %v, want all but 4 workers' and a queue of 8", got)
		}
		time.Sleep(4 * time.Second)
		synctest.Wait()
		for range 12 {
			if f.received() == nil {
				t.Fatal("a queued request got no answer")
			}
		}
		f.send(encode(t, f.packet(start)))
		time.Sleep(time.Second)
		synctest.Wait()
		if f.received() == nil {
			t.Error("no answer after the flood")
		}
	})
}

func TestAPanicEndsOneRequest(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.recorder.respond = func(n int, e directory.Event) (directory.EventResult, error) {
			if n == 1 {
				panic("a bug")
			}
			return directory.EventResult{}, nil
		}
		raw := encode(t, f.packet(start))
		if f.send(raw) != nil || f.count("radius_dropped_total", dropPanic) != 1 {
			t.Error("want a counted panic and no answer")
		}
		if f.send(raw) == nil {
			t.Error("the server is gone")
		}
	})
}

func TestAStopLetsRequestsInWorkFinish(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, testConfig())
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error)
		go func() { done <- f.server.Run(ctx) }()
		f.recorder.delay = time.Second
		raw := encode(t, f.packet(start))
		f.send(raw)
		cancel()
		if err := <-done; err != nil || f.received() == nil {
			t.Fatalf("no answer before the end: %v", err)
		}
	})
}

func TestAnEventThatTakesForeverIsGivenUp(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.recorder.delay = time.Hour
		f.send(encode(t, f.packet(start)))
		time.Sleep(5*time.Second + time.Millisecond)
		synctest.Wait()
		if f.received() != nil || f.count("login_events_total", "failed") != 1 {
			t.Error("want no answer and a count")
		}
	})
}

func TestRulesChangeWhileRunning(t *testing.T) {
	withFixture(t, func(f *fixture) {
		cfg := testConfig()
		cfg.StripRealm = false
		cfg.Radius.Clients = []Client{{Network: "127.0.0.1", Secret: "nieuw"}}
		f.server.SetConfig(cfg)
		if f.send(encode(t, f.packet(start))) != nil {
			t.Error("the old secret still works")
		}
		if f.send(encode(t, f.packet(start, func(p *radius.Packet) { p.Secret = []byte("nieuw") }))) == nil {
			t.Error("the new secret does not work")
		}
		if f.count("login_events_total", "unknown") != 1 {
			t.Error("the realm was taken off")
		}
		cfg.Radius.Clients = []Client{{Network: "nonsense"}}
		f.server.SetConfig(cfg)
		if f.send(encode(t, f.packet(stop, func(p *radius.Packet) { p.Secret = []byte("nieuw") }))) == nil {
			t.Error("a bad list must change nothing")
		}
	})
}

func TestAttributesAreReadAsAccessServersWriteThem(t *testing.T) {
	source := netip.MustParseAddr("192.0.2.1")
	read := func(f func(p *radius.Packet)) directory.Event {
		p := &radius.Packet{}
		rfc2866.AcctStatusType_Set(p, start)
		f(p)
		a, err := readAccounting(p, source)
		if err != nil {
			t.Fatal(err)
		}
		return a.event
	}
	if e := read(func(p *radius.Packet) {}); e.NAS != "192.0.2.1" || e.Session != "" || e.Address.IsValid() {
		t.Errorf("nothing but a status: %+v", e)
	}
	if e := read(func(p *radius.Packet) { rfc2865.NASIPAddress_Set(p, []byte{10, 0, 0, 1}) }); e.NAS != "10.0.0.1" {
		t.Errorf("NAS-IP-Address: %+v", e)
	}
	if e := read(func(p *radius.Packet) { rfc2866.AcctSessionID_Set(p, []byte{0xff, 0}) }); e.Session != "0xff" {
		t.Errorf("a binary session: %q", e.Session)
	}
	for seconds, want := range map[uint32]time.Duration{0: 0, 90: 90 * time.Second, 1 << 31: directory.MaxDelay} {
		if e := read(func(p *radius.Packet) { rfc2866.AcctDelayTime_Set(p, rfc2866.AcctDelayTime(seconds)) }); e.Delay != want {
			t.Errorf("Acct-Delay-Time %d: %s", seconds, e.Delay)
		}
	}
	long := read(func(p *radius.Packet) { rfc2866.AcctSessionID_Set(p, bytes.Repeat([]byte{1}, 253)) })
	if len(long.Session) > directory.MaxSessionID || !strings.HasPrefix(long.Session, "sha256:") {
		t.Errorf("a long binary session: %q", long.Session)
	}
	if e := read(func(p *radius.Packet) { rfc2865.FramedIPAddress_Set(p, []byte{255, 255, 255, 254}) }); e.Address.IsValid() {
		t.Errorf("the server chooses: %+v", e)
	}
	if e := read(func(p *radius.Packet) {
		rfc6911.FramedIPv6Address_Set(p, netip.MustParseAddr("2001:db8::5").AsSlice())
	}); e.Address.String() != "2001:db8::5" {
		t.Errorf("IPv6: %+v", e)
	}
}

// After a power failure, a NAS without a clock battery resets both its clock and its session IDs.
func TestAClockThatWasNotSetHidesNoLogin(t *testing.T) {
	withFixture(t, func(f *fixture) {
		sendAt := func(when time.Time, delay time.Duration) {
			f.send(encode(t, f.packet(start, func(p *radius.Packet) {
				rfc2869.EventTimestamp_Set(p, when)
				rfc2866.AcctDelayTime_Set(p, rfc2866.AcctDelayTime(delay/time.Second))
			})))
		}
		slow := time.Now().Add(-48 * time.Hour) // timestamps from a merely inaccurate clock are kept
		sendAt(slow, 0)
		time.Sleep(time.Hour)
		sendAt(time.Unix(86460, 0), 0)
		time.Sleep(time.Minute)
		sendAt(time.Unix(86460, 0), time.Minute) // a retransmission
		events := f.recorder.recorded()
		if len(events) != 3 || events[0].At != mail.At(slow) || events[1].At.Sub(events[0].At) < 48*time.Hour || events[2].At != events[1].At {
			t.Errorf("events = %+v", events)
		}
	})
}

func TestLoginNames(t *testing.T) {
	for name, want := range map[string]string{
		"Jansen": "jansen", " jansen@example.net ": "jansen", `EXAMPLE\jansen`: "jansen", "a@b@c": "a",
		"": "", "@example.net": "", "ja nsen": "", "jansen\x00": "",
	} {
		var e directory.Event
		if err := setUser(&e, name, true); string(e.Login) != want || (err == nil) != (want != "") || e.UserName.Full != strings.TrimSpace(name) {
			t.Errorf("%q: %+v %v", name, e, err)
		}
	}
	if err := setUser(new(directory.Event), "jansen@example.net", false); err == nil {
		t.Error("a realm that is not stripped is no login")
	}
}

func TestRepliesAreBounded(t *testing.T) {
	r := newReplyCache()
	for i := range maxReplies + 100 {
		k := requestKey{from: netip.MustParseAddrPort(fmt.Sprintf("10.%d.%d.1:1", i>>8, i&255))}
		if _, fresh := r.begin(k); !fresh {
			t.Fatal("seen before")
		}
		r.end(k, []byte{1})
	}
	if len(r.byKey) != maxReplies || len(r.expiries) != maxReplies {
		t.Errorf("%d known, %d answered", len(r.byKey), len(r.expiries))
	}
}

func FuzzPacket(f *testing.F) {
	fx := &fixture{}
	for _, status := range []rfc2866.AcctStatusType{start, stop, interim} {
		f.Add(encode(f, fx.packet(status)))
	}
	f.Add(encode(f, fx.packet(start, withVendorAttribute(9, "\x01\x16parent-session-id=A1"))))
	f.Add(encode(f, fx.packet(start, withVendorAttribute(4874, "\x53\x05web"))))
	f.Add(encode(f, fx.packet(start, withAttributes(22, "192.0.2.8 255.255.255.248", 123, "\x00\x10\x20\x01", 66, "\x01a", 67, "b"))))
	f.Add([]byte{4, 1, 0, 22, 22: 0})
	cs, err := newClients(nil)
	if err != nil {
		f.Fatal(err)
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		raw := trimPadding(b)
		if raw == nil {
			return
		}
		isAuthentic(raw, cs[0].secret)
		p, err := radius.Parse(raw, cs[0].secret)
		if err != nil {
			return
		}
		a, err := readAccounting(p, netip.IPv6Loopback())
		if err == nil && (len(a.event.NAS) > directory.MaxNASName || len(a.event.Session) > directory.MaxSessionID || len(a.event.Details.Parent) > directory.MaxSessionID) {
			t.Fatalf("too long: %+v", a.event)
		}
		setUser(&a.event, a.userName, true)
		encodeResponse(p)
	})
}
