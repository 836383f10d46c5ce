package auth

import (
	"context"
	"errors"
	"net/netip"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/mail"
)

// maxAttempts is how many attempts of one network are in progress at a time. It leaves half of the
// RADIUS requests to other networks.
const maxAttempts = radiusTurns / 2

var errBusy = errors.New("too many concurrent logins; try again in a minute")

// waitLimit bounds the time that an attempt spends in a queue.
func waitLimit(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeoutCause(ctx, longestWait, errBusy)
}

// waitError is the temporary error for a context of waitLimit that has ended.
func waitError(ctx context.Context) error {
	if errors.Is(context.Cause(ctx), errBusy) {
		return mail.Fail(mail.Limit, errBusy.Error())
	}
	return unavailable(ctx.Err())
}

// limited runs check under the wrong-password limit. check must record a failure with guesses.wrong
// before it returns.
//
// Each attempt in progress reserves capacity for one failure. An attempt that finds all capacity reserved
// waits for their results, so concurrent guesses stop at the limit and concurrent correct logins all
// succeed.
func (d *Desk) limited(ctx context.Context, set *settings, who *client, from netip.Addr, check func() error) error {
	wait, cancel := waitLimit(ctx)
	defer cancel()
	release, err := d.attempts.acquire(wait, networkOf(from).String())
	if err != nil {
		return err
	}
	defer release()
	for {
		keys, retry, err := d.guesses.reserve(set, who, from)
		if err != nil {
			return err
		}
		if retry == nil {
			defer d.guesses.release(keys)
			return check()
		}
		select {
		case <-retry:
		case <-wait.Done():
			return waitError(wait)
		}
	}
}

// reserve takes capacity for one failure in each bucket of an attempt, and returns their keys. If other
// attempts have reserved what is left, it returns a channel that is closed when one of them ends.
func (g *guesses) reserve(set *settings, who *client, from netip.Addr) (keys []string, retry <-chan struct{}, err error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if err := g.refusal(set, who, from); err != nil {
		return nil, nil, err
	}
	for key, room := range g.bounds(set, who, from) {
		level := float64(g.reserved[key])
		if b := g.buckets[key]; b != nil {
			level += b.level
		}
		if level > room-1 && g.reserved[key] > 0 {
			return nil, g.released, nil
		}
		keys = append(keys, key)
	}
	for _, key := range keys {
		g.reserved[key]++
	}
	return keys, nil, nil
}

// release ends a reservation and wakes the attempts that wait for one.
func (g *guesses) release(keys []string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, key := range keys {
		if g.reserved[key]--; g.reserved[key] == 0 {
			delete(g.reserved, key)
		}
	}
	close(g.released)
	g.released = make(chan struct{})
}

// skipsLimit reports whether a login is accepted without the wrong-password limit, because its password is remembered
// and the account has logged in from that network. A guesser there who is over the limit could test any number of
// passwords against the remembered one. So other passwords fill a much larger bucket, which ends the exemption.
func (g *guesses) skipsLimit(set *settings, who *client, from netip.Addr, remembered bool) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	network := networkOf(from)
	if who.account == nil || !g.atHome(home{who.Login, network, who.Server == ""}) {
		return false
	}
	key, room := "remembered "+string(who.Login)+" "+network.String(), float64(set.Guesses)*more*more
	b := g.buckets[key]
	if b == nil {
		if remembered {
			return true
		}
		g.makeRoom()
		b = &bucket{at: time.Now()}
		g.buckets[key] = b
	}
	if b.drain(room); !remembered {
		b.level = min(b.level+1, room)
	}
	b.full = b.level > room-1
	return remembered && !b.full
}

// hashSlot waits until the password of who may be hashed. A network never gets all slots, so that it
// cannot delay the others. Nor does an account with an imported hash, which may take seconds.
func (d *Desk) hashSlot(ctx context.Context, who *client, from netip.Addr) (free func(), err error) {
	wait, cancel := waitLimit(ctx)
	defer cancel()
	keys := []string{"address " + networkOf(from).String()}
	if !who.hash.Lasts() {
		keys = append(keys, "account "+string(who.Login))
	}
	var held []func()
	free = func() {
		for _, release := range held {
			release()
		}
	}
	for _, key := range keys {
		release, err := d.hashing.acquire(wait, key)
		if err != nil {
			free()
			return nil, err
		}
		held = append(held, release)
	}
	release, err := d.place(ctx)
	if err != nil {
		free()
		return nil, err
	}
	held = append(held, release)
	return free, nil
}

// CheckCode runs the check of a second-factor code under the wrong-password limit. An error of kind
// mail.Denied counts as a wrong password. login is an account's, or "person/NAME".
func (d *Desk) CheckCode(ctx context.Context, login mail.Login, from netip.Addr, check func() error) error {
	set, who := d.set.Load(), &client{Client: relay.Client{Login: login}, account: &directory.Account{Login: login}}
	return d.limited(ctx, set, who, from, func() error {
		err := check()
		if mail.KindOf(err) == mail.Denied {
			d.guesses.wrong(set, who, from)
		}
		return err
	})
}
