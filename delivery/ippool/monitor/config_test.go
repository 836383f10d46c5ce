package monitor

import (
	"strings"
	"testing"

	"bsmtpd/mail"
)

func mailLogin(n int) mail.Login {
	return mail.Login("customer" + string(rune('a'+n%26)) + string(rune('a'+n/26)))
}

func TestWrongPoolsAreRefused(t *testing.T) {
	good := Address{Address: "192.0.2.1", Name: "out.example.net", Weight: 1, Purpose: "both"}
	for _, c := range []struct {
		change func(a *Address)
		want   string
	}{
		{func(a *Address) { a.Address = "out.example.net" }, `pool[0].address: "out.example.net" is not a valid source IP`},
		{func(a *Address) { a.Name = "" }, `pool[0].name: "" is not a fully qualified host name`},
		{func(a *Address) { a.Name = "out" }, `pool[0].name: "out" is not a fully qualified host name`},
		{func(a *Address) { a.Weight = 0 }, "pool[0].weight: 0 is not allowed"},
		{func(a *Address) { a.Purpose = "spam" }, `pool[0].purpose: "spam" is not allowed; use own, forwards or both`},
		{func(a *Address) { a.Purpose = "own" }, "pool: no IPv4 address is configured for forwarded mail"},
		{func(a *Address) { a.Address, a.Purpose = "2001:db8::1", "forwards" }, "pool: no address is configured for customers' own mail"},
		{func(a *Address) { a.WarmUpStart = "31.1.2026" }, `pool[0].warmup_start: "31.1.2026" is not a date`},
	} {
		a := good
		c.change(&a)
		if err := (PoolConfig{[]Address{a}}).Check(); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%+v: %v, want %s", a, err, c.want)
		}
	}
	if err := (PoolConfig{[]Address{good, good}}).Check(); err == nil || !strings.Contains(err.Error(), "pool[1].address: 192.0.2.1 is listed twice") {
		t.Error(err)
	}
	if err := (PoolConfig{[]Address{good}}).Check(); err != nil {
		t.Error(err)
	}
}
