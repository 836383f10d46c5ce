package srs

import (
	"os/exec"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"bsmtpd/mail"
	"bsmtpd/test/tier"
)

var (
	keys  = Keys{[]byte("the newest of our secrets"), []byte("one of last spring")}
	today = mail.At(time.Date(2026, 12, 1, 12, 0, 0, 0, time.UTC))
)

func forward(t *testing.T, k Keys, from mail.Address, domain mail.Domain) mail.Address {
	t.Helper()
	a, fits := k.Forward(from, domain, today)
	if _, err := mail.ParseAddress(string(a)); err != nil || !fits {
		t.Fatalf("%s forwards mail of %s as %s (%v, fits %v)", domain, from, a, err, fits)
	}
	return a
}

func TestBounceIsRoutedThroughFirstForwarder(t *testing.T) {
	first, second, third := Keys{[]byte("first")}, Keys{[]byte("second")}, Keys{[]byte("third")}
	a := forward(t, first, "Alice@a.example", "b.example")
	b := forward(t, second, a, "c.example")
	c := forward(t, third, b, "d.example")
	if len(c.Local()) != len(b.Local()) {
		t.Errorf("the third forward makes %s of %s", c, b)
	}
	for _, hop := range []struct {
		keys Keys
		addr mail.Address
		want mail.Address
	}{{third, c, a}, {second, b, a}, {first, a, "Alice@a.example"}} {
		if o, err := hop.keys.Reverse(hop.addr, today); err != nil || o.Address != hop.want {
			t.Errorf("%s leads back to %s, %v; want %s", hop.addr, o.Address, err, hop.want)
		}
	}
}

func TestReverseChecksHashAndAge(t *testing.T) {
	a := forward(t, keys, "alice@a.example", "b.example")
	for _, c := range []struct {
		name string
		addr string
		age  time.Duration
		want error
	}{
		{"as it is", string(a), 0, nil},
		{"in other case", strings.ToLower(string(a)), 0, nil},
		{"for another address", strings.Replace(string(a), "alice", "boss", 1), 0, ErrForged},
		{"without a hash", "SRS0==KI=a.example=alice@b.example", 0, ErrForged},
		{"cut off", "SRS0=@b.example", 0, ErrForged},
		{"a common address", "alice@a.example", 0, ErrNotSRS},
		{"after three weeks", string(a), 21 * day, nil},
		{"after two months", string(a), 60 * day, ErrExpired},
		{"from a clock that is ahead", string(a), -day, nil},
	} {
		if _, err := keys.Reverse(mail.Address(c.addr), today.Add(c.age)); err != c.want {
			t.Errorf("%s: %v, want %v", c.name, err, c.want)
		}
	}
	if o, err := (Keys{[]byte("a newer one"), keys[0]}).Reverse(a, today); err != nil || o.Address != "alice@a.example" {
		t.Errorf("when there is a newer key: %v, %v", o, err)
	}
}

// genAddress generates arbitrary external sender addresses.
func genAddress() *rapid.Generator[mail.Address] {
	return rapid.Custom(func(t *rapid.T) mail.Address {
		local := rapid.OneOf(rapid.StringMatching(`[a-zA-Z0-9=+_-]{1,30}(\.[a-z0-9=+-]{1,8}){0,3}`), rapid.StringMatching(`SRS[01][=+-][A-Z]{4}=[a-z]{1,9}\.example=[=+-][A-Z]{4}=[a-z]{2}=x\.example=[a-z]{1,9}`),
			rapid.StringMatching(`SRS0[=+-][a-zA-Z0-9=.]{1,30}[a-z]`), rapid.StringMatching(`[ -~]{1,20}`)).Draw(t, "local")
		a, err := mail.ParseAddress(mail.QuoteLocal(local) + "@" + rapid.StringMatching(`[a-z]{1,20}\.example`).Draw(t, "domain"))
		if err != nil {
			t.Skip(err)
		}
		return a
	})
}

func TestAnySenderRoundTrips(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		from := genAddress().Draw(t, "from")
		a, fits := keys.Forward(from, "b.example", today)
		if !fits {
			a, _ = keys.ForwardToken(from, "b.example", today)
		}
		if _, err := mail.ParseAddress(string(a)); err != nil || len(a.Local()) > MaxLocal {
			t.Fatalf("%s becomes %s: %v", from, a, err)
		}
		later := today.Add(time.Duration(rapid.IntRange(-1, int(MaxAge/day)).Draw(t, "days")) * day)
		o, err := keys.Reverse(a, later)
		if err != nil {
			t.Fatalf("%s, for %s, does not lead back: %v", a, from, err)
		}
		if !fits {
			if o.Day != Day(today) || o.Token == "" {
				t.Fatalf("%s, for %s, leads to %+v", a, from, o)
			}
			return
		}
		// The result is the sender or, for an SRS1 sender, the first forwarder.
		want := mail.UnquoteLocal(from.Local()) + "@" + string(from.Domain())
		if got := mail.UnquoteLocal(o.Address.Local()) + "@" + string(o.Address.Domain()); got != want && !strings.HasPrefix(strings.ToUpper(want), "SRS1") {
			t.Fatalf("%s leads to %s, want %s", a, got, want)
		}
		lower, err := keys.Reverse(mail.Address(strings.ToLower(string(a))), later)
		if err != nil || !strings.EqualFold(string(lower.Address), string(o.Address)) {
			t.Fatalf("in lower case %s leads to %s, %v", a, lower.Address, err)
		}
	})
}

// TestTheReferenceToolForwardsOurs checks interoperability with the srs tool: each side rewrites the other's
// addresses and reverses its own.
func TestTheReferenceToolForwardsOurs(t *testing.T) {
	tier.Integration(t)
	program, err := exec.LookPath("srs")
	if err != nil {
		t.Skip("there is no srs (Debian: apt install srs)")
	}
	tool := func(args ...string) mail.Address {
		t.Helper()
		out, err := exec.Command(program, append([]string{"--secret=theirs"}, args...)...).Output()
		if err != nil {
			t.Fatalf("srs %q: %v", args, err)
		}
		return mail.Address(strings.TrimSpace(string(out)))
	}
	now := mail.At(time.Now())
	ours, _ := keys.Forward("alice@a.example", "b.example", now)
	theirs := tool("--forward", "--address="+string(ours), "--alias=x@t.example")
	if !strings.HasPrefix(string(theirs), "SRS1=") {
		t.Fatalf("the tool does not see that %s was forwarded: %s", ours, theirs)
	}
	if back := tool("--reverse", "--address="+string(theirs)); back != ours {
		t.Errorf("the tool leads %s back to %s, want %s", theirs, back, ours)
	}
	theirs = tool("--forward", "--address=alice@a.example", "--alias=x@t.example")
	ours, _ = keys.Forward(theirs, "b.example", now)
	if o, err := keys.Reverse(ours, now); err != nil || o.Address != theirs {
		t.Errorf("we lead %s back to %s (%v), want %s", ours, o.Address, err, theirs)
	}
	if third := tool("--forward", "--address="+string(ours), "--alias=x@t.example"); len(third.Local()) > len(ours.Local()) {
		t.Errorf("a third forward grows: %s of %s", third, ours)
	}
}

func FuzzReverse(f *testing.F) {
	for _, s := range []string{"SRS0=AAAAAA=KI=a.example=alice", "SRS1=AAAAAA=b.example==AA=KI=a.example=alice", "srs0+", "SRS1=", `"SRS0=A B"`} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, local string) {
		if o, err := keys.Reverse(mail.Address(local+"@b.example"), today); err == nil {
			t.Fatalf("%q leads to %+v", local, o)
		}
		keys.Forward(mail.Address(local+"@b.example"), "c.example", today)
	})
}
