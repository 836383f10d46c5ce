package dnswatch

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"
)

// Config is what an operator can set.
type Config struct {
	Enabled     bool          `key:"enabled" default:"true" reload:"yes" doc:"Watch the domains, and write to their owners. It needs api.mx_hosts and two resolvers; \"bsmtpd dns status\" says what is missing."`
	Resolvers   []string      `key:"resolvers" default:"" reload:"yes" doc:"Addresses of at least two name servers that see DNS as the world does, with or without a port. The first that works is asked about all; what it calls wrong, the next must call so, too. Empty: those of delivery.resolver, or else the machine's."`
	Every       time.Duration `key:"every" default:"24h" reload:"yes" doc:"How often each domain is looked at. A round takes a second for each, and less where it would not be done in three quarters of this time."`
	Again       time.Duration `key:"again" default:"30m" reload:"yes" doc:"Time between the two tries that must find the same before a domain is called wrong, or right again."`
	Remind      time.Duration `key:"remind" default:"7d" reload:"yes" doc:"Who has changed nothing this long after his letter gets one reminder. 0: nobody does."`
	Grace       time.Duration `key:"grace" default:"3d" reload:"yes" doc:"A domain that was just added gets no letter for this long: its owner may still be moving it here. 0: at once."`
	MostLetters int           `key:"most_letters" default:"0" reload:"yes" doc:"When more domains than this are to get news within a day, the fault may be yours: the letters are held until it is fewer, or you say \"bsmtpd dns send\" or \"bsmtpd dns skip\". 0: one in a hundred, and at least 25."`
}

// maxResolvers bounds how long a domain that nobody answers for can take.
const maxResolvers = 4

// Check reports what is not possible.
func (c Config) Check() error {
	const day = 24 * time.Hour
	_, err := c.resolvers()
	errs := []error{err}
	for _, d := range []struct {
		key         string
		v, from, to time.Duration
		use         string
	}{
		{"every", c.Every, time.Second, 30 * day, "1s to 30d"},
		{"again", c.Again, 100 * time.Millisecond, day, "100ms to 24h"},
		{"remind", c.Remind, 0, 365 * day, "0 to 365d"},
		{"grace", c.Grace, 0, 365 * day, "0 to 365d"},
	} {
		if d.v < d.from || d.v > d.to {
			errs = append(errs, fmt.Errorf("%s: %s is not allowed; use %s", d.key, d.v, d.use))
		}
	}
	if c.MostLetters < 0 {
		errs = append(errs, fmt.Errorf("most_letters: %d is not allowed; use 0 or more", c.MostLetters))
	}
	return errors.Join(errs...)
}

// resolvers are the addresses of Resolvers.
func (c Config) resolvers() (out []netip.AddrPort, err error) {
	for _, text := range c.Resolvers {
		ap, err := netip.ParseAddrPort(text)
		if a, aerr := netip.ParseAddr(text); aerr == nil {
			ap, err = netip.AddrPortFrom(a, 53), nil
		}
		switch {
		case err != nil:
			return nil, fmt.Errorf("resolvers: %q is no address; write for example 192.0.2.53 or [2001:db8::53]:5353", text)
		case slices.Contains(out, ap):
			return nil, fmt.Errorf("resolvers: %q is named twice, and would only agree with itself; name another one", text)
		}
		out = append(out, ap)
	}
	if len(out) == 1 || len(out) > maxResolvers {
		return nil, fmt.Errorf("resolvers: a list of %d is not allowed; name 2 to %d, or none", len(out), maxResolvers)
	}
	return out, nil
}
