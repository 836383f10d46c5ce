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

// PoolConfig holds the IP pool settings, in the relay section of the configuration.
type PoolConfig struct {
	Pool []Address `key:"pool" reload:"yes" doc:"IP pool: this node's source IPs for outbound mail. Each combination of customer and domain consistently uses the same address. The pool is not used for deliveries to customers or smarthosts. If empty, delivery.source_addresses applies."`
}

// Address holds the settings of one source IP.
type Address struct {
	Address     string  `key:"address" default:"" doc:"An IP address of this node."`
	Name        string  `key:"name" default:"" doc:"EHLO host name for this address. The PTR record must point to this name, and the name must resolve back to the address. Otherwise receivers distrust the address, and it is excluded from the pool."`
	Weight      float64 `key:"weight" default:"1" doc:"Relative share of traffic, greater than 0 and at most 100."`
	Purpose     string  `key:"purpose" default:"both" doc:"Type of mail sent from this address: own (customer mail and notifications), forwards (forwarded inbound mail) or both. Forwarded mail includes spam, which harms the reputation of the address."`
	WarmUpStart string  `key:"warmup_start" default:"" doc:"Date on which the address started sending, such as 2026-01-31. Its share of traffic ramps up over the next four weeks (IP warm-up). If empty, there is no warm-up."`
}

// dateLayout is the format of Address.WarmUpStart.
const dateLayout = "2006-01-02"

// MaxPoolSize is the maximum number of addresses in a node's pool.
const MaxPoolSize = 256

// Check validates the settings. Each error message starts with the key of the setting.
func (c PoolConfig) Check() error {
	addrs, err := c.addresses()
	if err != nil || len(addrs) == 0 {
		return err
	}
	var errs []error
	if len(addrs) > MaxPoolSize {
		errs = append(errs, fmt.Errorf("pool: too many addresses (%d); the maximum is %d", len(addrs), MaxPoolSize))
	}
	inFamily, familyName := netip.Addr.Is6, "" // each purpose needs an address in this family
	if slices.ContainsFunc(addrs, func(a ippool.Address) bool { return a.Addr.Is4() }) {
		inFamily, familyName = netip.Addr.Is4, " IPv4"
	}
	for _, purpose := range []ippool.Purpose{ippool.PurposeOwn, ippool.PurposeForwards} {
		if !slices.ContainsFunc(addrs, func(a ippool.Address) bool {
			return inFamily(a.Addr) && (a.Purpose == purpose || a.Purpose == ippool.PurposeBoth)
		}) {
			errs = append(errs, fmt.Errorf("pool: no%s address is configured for %s mail; set \"purpose: %s\" or \"purpose: both\" on at least one", familyName, map[ippool.Purpose]string{ippool.PurposeOwn: "customers' own", ippool.PurposeForwards: "forwarded"}[purpose], purpose))
		}
	}
	return errors.Join(errs...)
}

// addresses parses Pool.
func (c PoolConfig) addresses() (out []ippool.Address, err error) {
	var errs []error
	seen := map[netip.Addr]bool{}
	for i, entry := range c.Pool {
		a, err := entry.parse()
		if err == nil && seen[a.Addr] {
			err = fmt.Errorf("address: %s is listed twice", a.Addr)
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
		return out, fmt.Errorf("address: %q is not a valid source IP; use a value such as 192.0.2.25", a.Address)
	}
	name, err := mail.ParseDomain(a.Name)
	if err != nil || !strings.Contains(string(name), ".") || name[0] == '[' {
		return out, fmt.Errorf("name: %q is not a fully qualified host name; use the name in the PTR record of %s", a.Name, addr)
	}
	if !(a.Weight > 0 && a.Weight <= 100) {
		return out, fmt.Errorf("weight: %v is not allowed; use a value greater than 0 and at most 100", a.Weight)
	}
	out = ippool.Address{Addr: addr.Unmap(), Name: string(name), Weight: a.Weight, Purpose: ippool.Purpose(a.Purpose)}
	if !slices.Contains([]ippool.Purpose{ippool.PurposeOwn, ippool.PurposeForwards, ippool.PurposeBoth}, out.Purpose) {
		return out, fmt.Errorf("purpose: %q is not allowed; use own, forwards or both", a.Purpose)
	}
	if a.WarmUpStart != "" {
		if out.WarmUpStart, err = time.Parse(dateLayout, a.WarmUpStart); err != nil {
			return out, fmt.Errorf("warmup_start: %q is not a date; use a value such as 2026-01-31", a.WarmUpStart)
		}
	}
	return out, nil
}
