package cluster

import (
	"cmp"
	"context"
	"net/netip"
	"slices"
	"sync"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
)

// Login applies a login event to the account that matches its user name, or else to its Login or session.
func (n *proposer) Login(ctx context.Context, e directory.Event) (res directory.EventResult, err error) {
	if e.UserName.Full != "" {
		if e.Login, err = n.Directory().MatchUser(e.UserName); err != nil {
			return res, err
		}
	}
	if protocol, _ := n.CommonProtocol(); protocol < directory.TunnelEndsVersion {
		e.Details.TunnelEnds = ""
	}
	timed := e.Timed()
	switch {
	case e.Details.Unnamed:
		res.IndexIncomplete = true
		for res.IndexIncomplete && err == nil {
			res, err = propose[directory.EventResult](ctx, n, timed, nil)
		}
	case e.Login == "" && e.Kind != directory.EventOn && e.Kind != directory.EventOff:
		res.Unknown = true
	default:
		res, err = propose[directory.EventResult](ctx, n, timed, nil)
	}
	if res.Unknown && e.Kind != directory.EventStop && e.UserName.Full != "" {
		n.unmatched.add(UnmatchedLogin{Name: e.UserName, Address: e.Address, NAS: e.NAS, At: n.Now()})
	}
	return res, err
}

// MaxUnmatchedLogins limits the user names without an account that a node remembers.
const MaxUnmatchedLogins = 20

// UnmatchedLogin is the latest login event for a user name that matched no account.
type UnmatchedLogin struct {
	Name    directory.UserName `json:"name"`
	Address netip.Addr         `json:"address,omitzero"`
	NAS     string             `json:"nas,omitempty"`
	At      mail.Time          `json:"at"`
}

// unmatchedLogins holds the latest unmatched logins that this node received. They are kept in memory, because a
// provider may have far more subscribers than accounts.
type unmatchedLogins struct {
	mu     sync.Mutex // guards logins
	logins []UnmatchedLogin
}

func (u *unmatchedLogins) add(l UnmatchedLogin) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if i := slices.IndexFunc(u.logins, func(old UnmatchedLogin) bool { return old.Name == l.Name }); i >= 0 {
		l.Address = cmp.Or(l.Address, u.logins[i].Address)
		u.logins = slices.Delete(u.logins, i, i+1)
	}
	u.logins = slices.Insert(u.logins[:min(len(u.logins), MaxUnmatchedLogins-1)], 0, l)
}

// list returns the logins, newest first.
func (u *unmatchedLogins) list() []UnmatchedLogin {
	u.mu.Lock()
	defer u.mu.Unlock()
	return slices.Clone(u.logins)
}
