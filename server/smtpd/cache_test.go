package smtpd

import (
	"testing"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/mail"
)

type countedDirectory struct {
	calls       int
	result      directory.Destination
	afterLookup func()
}

func (c *countedDirectory) Lookup(mail.Address) (directory.Destination, error) {
	c.calls++
	found := c.result
	if c.afterLookup != nil {
		c.afterLookup()
	}
	return found, nil
}

func customer(login mail.Login) directory.Destination {
	return directory.Destination{Kind: directory.Customer, Account: &directory.Account{Login: login}}
}

func TestALookupIsRememberedUntilTheDirectoryChanges(t *testing.T) {
	dir := &countedDirectory{result: customer("jansen")}
	version := uint64(1)
	cache := newDomainCache(dir, func() uint64 { return version })
	wantLookup := func(addr mail.Address, login mail.Login, calls int) {
		t.Helper()
		d, err := cache.Lookup(addr)
		if err != nil || d.Account.Login != login || dir.calls != calls {
			t.Errorf("%s is for %s after %d look-ups, %v; want %s after %d", addr, d.Account.Login, dir.calls, err, login, calls)
		}
	}
	wantLookup("info@jansen.example", "jansen", 1)
	dir.result = customer("pieters")
	wantLookup("info@jansen.example", "jansen", 1)
	version++
	wantLookup("info@jansen.example", "pieters", 2)
	wantLookup("info@jansen.example", "pieters", 2)

	// The directory changes during a lookup, so its result is stale.
	version++
	dir.afterLookup = func() { version, dir.result, dir.afterLookup = version+1, customer("de-vries"), nil }
	wantLookup("info@jansen.example", "pieters", 3)
	wantLookup("info@jansen.example", "de-vries", 4)
	wantLookup("sales@jansen.example", "de-vries", 5) // it may have a mailbox of its own
}

func TestOnlyCustomersDomainsAreRemembered(t *testing.T) {
	dir := &countedDirectory{result: directory.Destination{Kind: directory.Mailbox}}
	cache := newDomainCache(dir, func() uint64 { return 1 })
	for _, kind := range []directory.DestinationKind{directory.Mailbox, directory.NoSuchMailbox, directory.Unknown} {
		dir.result.Kind = kind
		for range 2 {
			if d, err := cache.Lookup("a@provider.example"); err != nil || d.Kind != kind {
				t.Errorf("%v, %v instead of %v", d.Kind, err, kind)
			}
		}
	}
	if dir.calls != 6 {
		t.Errorf("%d lookups, want 6", dir.calls)
	}
}

// countingForwarder counts calls to Expand.
type countingForwarder struct {
	noopForwarder
	expansion *relay.Expansion
	calls     int
}

func (f *countingForwarder) Expand(mail.Address, directory.Destination) (*relay.Expansion, error) {
	f.calls++
	return f.expansion, nil
}

func TestANewForwardCountsFromTheNextMessage(t *testing.T) {
	f, version := &countingForwarder{}, uint64(1)
	cache := newNoForwardCache(f, func() uint64 { return version })
	dest := directory.Destination{Kind: directory.Customer, Account: &directory.Account{Login: "jansen"}}
	for range 3 {
		if expansion, _ := cache.Expand("piet@jansen.example", dest); expansion != nil || f.calls != 1 {
			t.Fatalf("it goes %v, and the rows were read %d times", expansion, f.calls)
		}
	}
	f.expansion, version = &relay.Expansion{}, 2
	if expansion, _ := cache.Expand("piet@jansen.example", dest); expansion == nil {
		t.Error("it still stays")
	}
}
