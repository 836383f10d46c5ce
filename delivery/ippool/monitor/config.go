package monitor

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"bsmtpd/delivery/ippool"
	"bsmtpd/mail"
)

// PoolConfig are the settings, under the key relay.
type PoolConfig struct {
	Pool []Address `key:"pool" reload:"yes" doc:"Addresses of this node from which mail to the world leaves; pushes to customers do not. Which one it is depends on the customer and the domain, and stays so. Empty: as delivery.source_addresses says. With delivery.smarthost it is not used."`
}

// Address is one address.
type Address struct {
	Address string  `key:"address" default:"" doc:"An IP address of this node."`
	Name    string  `key:"name" default:"" doc:"The name by which it introduces itself. Its PTR record must give this name, and the name this address: else others distrust its mail, and it is left out."`
	Weight  float64 `key:"weight" default:"1" doc:"How much it carries, compared with the others: above 0 to 100."`
	For     string  `key:"for" default:"both" doc:"What it carries: own (what customers send, and notifications), forwards (what comes for customers and is passed on), or both. Forwards bring spam, and ruin the name of the address that they leave from."`
	Since   string  `key:"since" default:"" doc:"The day on which it began to carry mail, as 2026-01-31. Its share grows over four weeks from then. Empty: it has carried mail for long."`
}

// day is how Since is written.
const day = "2006-01-02"

// MaxPool bounds the addresses of a node.
const MaxPool = 256

// Check reports every impossible value; each text begins with its key.
func (c PoolConfig) Check() error {
	all, err := c.addresses()
	if err != nil || len(all) == 0 {
		return err
	}
	var errs []error
	if len(all) > MaxPool {
		errs = append(errs, fmt.Errorf("pool: %d addresses are too many; use at most %d", len(all), MaxPool))
	}
	family, word := netip.Addr.Is6, "" // what each kind of mail needs
	if slices.ContainsFunc(all, func(a ippool.Address) bool { return a.Addr.Is4() }) {
		family, word = netip.Addr.Is4, " IPv4"
	}
	for _, kind := range []ippool.Purpose{ippool.Own, ippool.Forwards} {
		if !slices.ContainsFunc(all, func(a ippool.Address) bool { return family(a.Addr) && (a.For == kind || a.For == ippool.Both) }) {
			errs = append(errs, fmt.Errorf("pool: no%s address carries %s mail; write \"for: %s\" or \"for: both\" at one", word, map[ippool.Purpose]string{ippool.Own: "customers' own", ippool.Forwards: "forwarded"}[kind], kind))
		}
	}
	return errors.Join(errs...)
}

// addresses are those of Pool.
func (c PoolConfig) addresses() (out []ippool.Address, err error) {
	var errs []error
	seen := map[netip.Addr]bool{}
	for i, from := range c.Pool {
		a, err := from.parse()
		if err == nil && seen[a.Addr] {
			err = fmt.Errorf("address: %s is there twice", a.Addr)
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("pool[%d].%w", i, err))
			continue
		}
		seen[a.Addr] = true
		out = append(out, a)
	}
	return out, errors.Join(errs...)
}

func (a Address) parse() (out ippool.Address, err error) {
	addr, err := netip.ParseAddr(a.Address)
	if err != nil || addr.Zone() != "" || addr.IsUnspecified() || addr.IsMulticast() {
		return out, fmt.Errorf("address: %q is not an address that mail can leave from; write for example 192.0.2.25", a.Address)
	}
	name, err := mail.ParseDomain(a.Name)
	if err != nil || !strings.Contains(string(name), ".") || name[0] == '[' {
		return out, fmt.Errorf("name: %q is not the full name of a host; write the one that the PTR record of %s gives", a.Name, addr)
	}
	if !(a.Weight > 0 && a.Weight <= 100) {
		return out, fmt.Errorf("weight: %v is not allowed; use more than 0, up to 100", a.Weight)
	}
	out = ippool.Address{Addr: addr.Unmap(), Name: string(name), Weight: a.Weight, For: ippool.Purpose(a.For)}
	if !slices.Contains([]ippool.Purpose{ippool.Own, ippool.Forwards, ippool.Both}, out.For) {
		return out, fmt.Errorf("for: %q is not allowed; use own, forwards or both", a.For)
	}
	if a.Since != "" {
		if out.Since, err = time.Parse(day, a.Since); err != nil {
			return out, fmt.Errorf("since: %q is not a day; write for example 2026-01-31", a.Since)
		}
	}
	return out, nil
}
