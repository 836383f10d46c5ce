package clusteradmin

import (
	"cmp"
	"context"
	"slices"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/cluster"
)

const (
	unmatchedRetention = 24 * time.Hour         // how long an unmatched login is shown
	unmatchedTimeout   = 500 * time.Millisecond // short, so that a node that is down does not delay the status
)

// UnmatchedLogins returns the latest logins of all reachable nodes whose user names still match no account, newest
// first.
func (a Admin) UnmatchedLogins(ctx context.Context) (out []wire.UnmatchedLogin) {
	ctx, cancel := context.WithTimeout(ctx, unmatchedTimeout)
	defer cancel()
	members, _ := a.Status(ctx) // fails only during shutdown
	var logins []cluster.UnmatchedLogin
	for _, m := range members {
		logins = append(logins, m.Self.UnmatchedLogins...)
	}
	slices.SortStableFunc(logins, func(x, y cluster.UnmatchedLogin) int { return cmp.Compare(y.At, x.At) })
	for _, l := range logins {
		if len(out) == cluster.MaxUnmatchedLogins || a.Now().Sub(l.At) > unmatchedRetention {
			break
		}
		login, _ := a.Directory().MatchUser(l.Name) // a name is listed if it cannot be checked
		acct, _ := a.Directory().Account(login)
		if acct != nil || slices.ContainsFunc(out, func(w wire.UnmatchedLogin) bool { return w.Name == l.Name.Full }) {
			continue
		}
		address, _ := l.Address.MarshalText()
		out = append(out, wire.UnmatchedLogin{Name: l.Name.Full, Address: string(address), NAS: l.NAS, At: l.At.Std()})
	}
	return out
}
