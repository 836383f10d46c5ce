package directory

import "fmt"

// WhenFull says how SMTP answers new mail for an account that has reached its quota.
type WhenFull string

// The values of WhenFull. An account without one follows Limits.DeferWhenFull.
const (
	FullRejects WhenFull = "reject" // 552, after which the sender bounces the message
	FullDefers  WhenFull = "defer"  // 452, after which the sender retries
)

// WhenFullVersion is the first protocol version with Account.WhenFull and Limits.DeferWhenFull.
const WhenFullVersion = 25

// ParseWhenFull parses an account's choice. It returns "" for "default" and for empty text.
func ParseWhenFull(s string) (WhenFull, error) {
	switch w := normalizeEnum(WhenFull(s)); w {
	case "", "default":
		return "", nil
	case FullRejects, FullDefers:
		return w, nil
	}
	return "", fmt.Errorf("%q is not a reply for a full account; use reject, defer or default", s)
}

// DefersWhenFull reports whether a full account defers new mail. A user mailbox must come from Reader.Account, which
// gives it the choice of its owner.
func (l Limits) DefersWhenFull(a *Account) bool {
	if a.WhenFull == "" {
		return l.DeferWhenFull
	}
	return a.WhenFull == FullDefers
}
