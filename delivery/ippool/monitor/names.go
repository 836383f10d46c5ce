package monitor

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"bsmtpd/delivery/ippool"
	"bsmtpd/host"
)

// How often names are looked up, and how long that may take.
const (
	namesEvery  = 24 * time.Hour
	wrongAgain  = 10 * time.Minute // so that what was mended is soon in use
	silentAgain = time.Minute      // when DNS did not answer
	namesTime   = 20 * time.Second
)

// naming is what is known of an address's name.
type naming struct {
	next   time.Time // when it is looked at again
	known  bool      // it was found right or wrong; before, it is not in use while others are
	wrong  string    // why; empty: it is right
	absent bool      // this machine does not have the address
}

func (n *naming) fault() ippool.Fault {
	switch {
	case n.absent:
		return ippool.Absent
	case n.wrong != "":
		return ippool.Misnamed
	case !n.known:
		return ippool.Untried
	}
	return ippool.Clean
}

// checkName looks whether this machine has an address, and whether its name leads to it and back.
func (k *Keeper) checkName(ctx context.Context, e *exit) {
	k.mu.Lock()
	was, a := e.name, e.Address
	k.mu.Unlock()
	if time.Now().Before(was.next) {
		return
	}
	now := naming{known: true}
	var err error
	if now.wrong = k.absent(a.Addr); now.wrong != "" {
		now.absent = true
	} else {
		now.wrong, err = k.misnamed(ctx, a)
	}
	switch {
	case ctx.Err() != nil:
		return
	case err != nil:
		now = was
		now.next = time.Now().Add(silentAgain)
		k.deps.Log.Warn("DNS check of relay.pool address failed; keeping its previous status", "address", a.Addr, "error", err)
	case now.wrong != "":
		now.next = time.Now().Add(wrongAgain)
	default:
		now.next = time.Now().Add(namesEvery)
	}
	k.mu.Lock()
	e.name = now
	k.judge()
	k.mu.Unlock()
	switch {
	case now.wrong == was.wrong:
	case now.wrong != "":
		k.deps.Log.Error("relay.pool address is misconfigured; excluded while other addresses are usable", "address", a.Addr, "why", now.wrong)
	default:
		k.deps.Log.Info("relay.pool address is usable again", "address", a.Addr, "name", a.Name)
	}
}

// absent says why mail cannot leave from an address; empty: it can.
func (k *Keeper) absent(a netip.Addr) string {
	l, err := k.deps.Host.Net.Listen("tcp", netip.AddrPortFrom(a, 0).String())
	if err != nil {
		return fmt.Sprintf("not configured on this host: %v", host.SimplifyError(err))
	}
	l.Close()
	return ""
}

// misnamed says what is wrong with the name of an address; empty: nothing. An error is a DNS that
// does not tell.
func (k *Keeper) misnamed(ctx context.Context, a ippool.Address) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, namesTime)
	defer cancel()
	dns := k.deps.DNS()
	names, err := dns.PTR(ctx, a.Addr)
	if err != nil && !host.IsNotFound(err) {
		return "", host.SimplifyError(err)
	}
	for i := range names {
		names[i] = strings.ToLower(strings.TrimSuffix(names[i], "."))
	}
	switch {
	case len(names) == 0:
		return fmt.Sprintf("no PTR record; add one that points to %s", a.Name), nil
	case !slices.Contains(names, a.Name):
		return fmt.Sprintf("the PTR record points to %s instead of %s; correct the record or the configured name", strings.Join(names[:min(len(names), 3)], ", "), a.Name), nil
	}
	back, _, err := dns.Addrs(ctx, a.Name)
	if err != nil && !host.IsNotFound(err) {
		return "", host.SimplifyError(err)
	}
	if !slices.ContainsFunc(back, func(b netip.Addr) bool { return b.Unmap() == a.Addr }) {
		return fmt.Sprintf("%s does not resolve to this address; add an A or AAAA record", a.Name), nil
	}
	return "", nil
}
