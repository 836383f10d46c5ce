package directory

import (
	"net/netip"
	"strings"
	"testing"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// play applies a script of RADIUS events, one second apart, and returns the result of the last. Each step is
// "KIND LOGIN SESSION [ADDRESS] [line=X] [parent=X] [multi=X] [delay=D] [self] [nas=X] [tunnel=X] [route=X]
// [ends=X] [at=SECONDS]" or "wait DURATION". The LOGIN of an event without User-Name is "-".
func (fx *presenceFixture) play(script string) (last EventResult) {
	fx.t.Helper()
	for step := range strings.SplitSeq(script, ";") {
		words := strings.Fields(step)
		if words[0] == "wait" {
			d, _ := time.ParseDuration(words[1])
			fx.advance(d)
			continue
		}
		e := Event{Kind: map[string]EventKind{"start": EventStart, "stop": EventStop, "interim": EventInterim, "on": EventOn}[words[0]],
			Login: mail.Login(words[1]), Session: words[2], NAS: "nas1", Source: "radius"}
		for _, w := range words[3:] {
			switch key, value, _ := strings.Cut(w, "="); key {
			case "line":
				e.Details.Line = value
			case "parent":
				e.Details.Parent = value
			case "multi":
				e.MultiSessionID = value
			case "delay":
				e.Delay, _ = time.ParseDuration(value)
			case "nas":
				e.NAS = value
			case "tunnel":
				e.Details.Tunnel = value
			case "ends":
				e.Details.TunnelEnds = value
			case "route":
				e.Details.Networks = append(e.Details.Networks, netip.MustParsePrefix(value))
			case "at":
				d, _ := time.ParseDuration(value + "s")
				e.At = mail.Time(0).Add(d)
			case "self":
				e.Details.SelfReported = true
			default:
				e.Address = netip.MustParseAddr(w)
			}
		}
		if e.Login == "-" {
			e.Login, e.Details.Unnamed = "", true
		}
		if e.Details.SelfReported {
			e.Source = "http"
		}
		fx.advance(time.Second)
		last = fx.apply(e)
	}
	return last
}

// newLineFixture returns a fixture with the accounts a, b and c, which have no fixed address.
func newLineFixture(t *testing.T) *presenceFixture {
	fx := newPresenceFixture(t)
	fx.timed, fx.lifetime = true, 48*time.Hour
	for _, login := range []mail.Login{"a", "b", "c"} {
		fx.addAccount(login)
	}
	return fx
}

func TestSessionsOfOneLine(t *testing.T) {
	type outcome struct {
		push, online       bool
		duplicates, stored int
	}
	for script, want := range map[string]outcome{
		// An Interim-Update is a sign of life only if it brings news.
		"start a 1; interim a 1 192.0.2.1":             {true, true, 0, 1},
		"start a 1 2001:db8::1; interim a 1 192.0.2.1": {true, true, 0, 1},
		"start a 1 192.0.2.1; interim a 1 192.0.2.1":   {false, true, 0, 1},
		"start a 1 192.0.2.1; interim a 1":             {false, true, 0, 1},
		"start a 1 192.0.2.1; wait 50h; interim a 1":   {true, true, 0, 1},
		"start a 1; stop a 1 192.0.2.1":                {false, false, 0, 1},

		// Service sessions.
		"start a 1 192.0.2.1; start a 2 parent=1":                                   {false, true, 0, 1},
		"start a 1; start a 2 192.0.2.1 parent=1":                                   {true, true, 0, 1},
		"start a 1; start a 2 parent=1; stop a 2 parent=1":                          {false, true, 0, 1},
		"start a 1; start a 2 parent=1; stop a 1":                                   {false, false, 0, 1},
		"start a 1; stop a 1; interim a 2 parent=1":                                 {false, false, 0, 1},
		"start a 2 parent=1; start a 3 parent=1; start a 1; stop a 1":               {false, false, 0, 1},
		"start a 2 parent=1; stop a 1":                                              {false, false, 0, 1},
		"start a 2 parent=1; start a 3 parent=1; stop a 2 parent=1":                 {false, true, 0, 2},
		"start a 2 parent=1; stop a 2 parent=1":                                     {false, false, 0, 1},
		"start a 1; wait 40h; interim a 2 parent=1; wait 40h; interim a 2 parent=1": {false, true, 0, 1},
		"start a 1 parent=1; stop a 1 parent=1":                                     {false, false, 0, 1},
		"start a 1 192.0.2.1; start a 2 192.0.2.1 parent=1; wait 1h; interim a 1":   {false, true, 0, 1},
		"start a 1; start a 3 parent=2":                                             {true, true, 1, 2},
		"start a 1 192.0.2.1; start a 2 192.0.2.2 multi=1; wait 1h; interim a 1":    {false, true, 0, 2},
		"start a 1 192.0.2.1 line=x; start a 2 line=x; stop a 2 line=x":             {false, true, 0, 2},
		"start a 1 line=x; start a 2 line=x; wait 50h; interim a 1; interim a 2":    {true, true, 0, 2},
		"start a 1 192.0.2.1 line=x; start a 2 192.0.2.1 line=x; wait 1h; stop a 1": {false, true, 0, 2},
		"start a 1 192.0.2.1 line=x; start a 2 192.0.2.2 line=x; stop a 1":          {false, true, 0, 2},
		"start a 1 192.0.2.1 line=x; start a 2 192.0.2.2 line=x; wait 1h; stop a 1": {false, true, 1, 2},
		"start a 1 192.0.2.1 line=x; start a 2 192.0.2.2 line=y":                    {true, true, 1, 2},
		"start a 1 192.0.2.1 line=x; start a 2 192.0.2.1 line=y; wait 1h; stop a 1": {false, true, 1, 2},
	} {
		fx := newLineFixture(t)
		res := fx.play(script)
		p, err := Reader{R: fx.tx}.Presence("a", fx.now, fx.lifetime)
		if got := (outcome{res.TriggersPush, res.Online, p.DuplicateLogins, len(p.Sessions)}); err != nil || got != want {
			t.Errorf("%s: %+v, want %+v (%v)", script, got, want, err)
		}
		if nas, _ := readServer(fx.tx, "nas1"); nas.OnlineSessions != p.countOnline() {
			t.Errorf("%s: the access server counts %d sessions, and %d are online", script, nas.OnlineSessions, p.countOnline())
		}
	}
}

func TestEventWithoutDetailsFollowsTheOlderRules(t *testing.T) {
	fx := newLineFixture(t)
	var res EventResult
	for _, e := range []Event{{Kind: EventStart}, {Kind: EventInterim, Address: foreignAddr}} {
		e.Login, e.NAS, e.Session = "a", "nas1", "1"
		res, _ = TimedEvent{Event: e}.Apply(fx.tx, fx.now, 0)
	}
	if keys, _ := kv.Keys(fx.tx, kv.Prefix(addressUsePrefix), 1); res.TriggersPush || !res.Online || len(keys) > 0 {
		t.Errorf("%+v, keys %q", res, keys)
	}
}
