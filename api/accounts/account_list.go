package accounts

import (
	"context"
	"iter"
	"slices"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/account/auth/users"
	"bsmtpd/account/capacity"
	"bsmtpd/account/directory"
	"bsmtpd/api/endpoint"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// accountQuery holds the query parameters of the account list. An account must match all that are given.
type accountQuery struct {
	endpoint.Page
	State   string `query:"state" enum:"active,inactive,suspended" doc:"suspended: delivery is suspended for account/LOGIN; active: neither that, nor inactive, nor moved to another cluster"`
	Plan    string `query:"plan" enum:"free,paid"`
	Partner string `query:"partner" doc:"name of the partner who manages the accounts"`
	Full    bool   `query:"full" doc:"only accounts that reject or defer mail because of their quota"`
	NoRoute bool   `query:"no_route" doc:"only accounts with a domain whose mail has nowhere to go"`
}

// accountTest reports whether an account belongs in the list.
type accountTest func(*directory.Account) (bool, error)

func (h *Handler) listAccounts(ctx context.Context, in *accountQuery) (*huma.StreamResponse, error) {
	caller := endpoint.CallerOf(ctx)
	if err := h.checkPartner(caller, in.Partner); err != nil {
		return nil, err
	}
	tests, err := h.accountTests(in)
	if err != nil {
		return nil, err
	}
	seq := func(errp *error) iter.Seq[directory.Account] {
		return func(yield func(directory.Account) bool) {
			for a := range h.VisibleAccounts(caller, mail.Login(in.After), errp) {
				matches, err := passesAll(&a, tests)
				if err != nil { // reported at the end, so that one corrupt record does not hide the other accounts
					*errp = err
				} else if matches && !yield(a) {
					return
				}
			}
		}
	}
	return endpoint.List(h.Streams, seq, in.Limit, func(a directory.Account) any { return h.Settings.accountToWire(&a) }), nil
}

// checkPartner returns mail.NotFound if the provider selects by a partner who does not exist. Other callers get an empty
// list, so that they cannot find out which partners exist.
func (h *Handler) checkPartner(c endpoint.Caller, name string) error {
	if name == "" || !c.IsProvider() {
		return nil
	}
	user, err := h.UserStore.Users().User(name)
	if err != nil {
		return err
	}
	if user == nil || user.Role != users.Partner {
		return mail.Failf(mail.NotFound, "there is no partner %.80q; see: bsmtpd user list", name)
	}
	return nil
}

// accountTests returns a test for each parameter of a query, starting with those that read the least.
func (h *Handler) accountTests(q *accountQuery) (tests []accountTest, err error) {
	if q.Plan != "" {
		tests = append(tests, func(a *directory.Account) (bool, error) { return string(a.Plan) == q.Plan, nil })
	}
	if q.Full {
		_, limits := h.Node.Settings()
		protocol, _ := h.Node.CommonProtocol() // unknown only while the cluster starts
		reader := capacity.Reader{R: h.Node.Quota().R, Limits: limits, Protocol: protocol}
		full := slices.Sorted(reader.Refusing(h.Node.Now(), &err))
		tests = append(tests, func(a *directory.Account) (bool, error) {
			_, isFull := slices.BinarySearch(full, a.Login)
			return isFull, nil
		})
	}
	if q.State != "" {
		tests = append(tests, func(a *directory.Account) (bool, error) { return h.hasState(a, q.State) })
	}
	if q.Partner != "" {
		tests = append(tests, func(a *directory.Account) (bool, error) {
			partner, err := h.UserStore.Users().PartnerOf(a.Login, a.Created)
			return partner == q.Partner, err
		})
	}
	if q.NoRoute {
		tests = append(tests, func(a *directory.Account) (bool, error) { return hasDomainWithoutRoute(h.Node.Directory(), a) })
	}
	return tests, endpoint.IgnoreCorrupt(err)
}

func passesAll(a *directory.Account, tests []accountTest) (bool, error) {
	for _, test := range tests {
		if ok, err := test(a); err != nil || !ok {
			return false, err
		}
	}
	return true, nil
}

// hasState reports whether an account is active, inactive or suspended. It can be both inactive and suspended.
func (h *Handler) hasState(a *directory.Account, state string) (bool, error) {
	if state == "inactive" {
		return a.Inactive != "", nil
	}
	suspension, err := h.Node.Spool().SuspensionOf(spool.SuspensionScope(spool.AccountQueue(a.Login)), h.Node.Now())
	if state == "suspended" {
		return suspension != nil, err
	}
	if err != nil || suspension != nil || a.Inactive != "" {
		return false, err
	}
	move, err := h.Node.Directory().MoveState(a.Login)
	return move != directory.MovedAway, err
}

// VisibleAccounts yields the accounts that the caller may see, starting after the given login.
func (h *Handler) VisibleAccounts(c endpoint.Caller, after mail.Login, errp *error) iter.Seq[directory.Account] {
	return func(yield func(directory.Account) bool) {
		for a := range h.accountsOf(c, after, errp) {
			if !yield(c.VisibleAccount(a)) {
				return
			}
		}
	}
}

func (h *Handler) accountsOf(c endpoint.Caller, after mail.Login, errp *error) iter.Seq[directory.Account] {
	dir := h.Node.Directory()
	if c.Partner != "" && c.Account == "" {
		return endpoint.PartnerAccounts(h.UserStore.Users(), h.Node.Directory(), c.Partner, after, errp)
	}
	if c.Account == "" {
		return endpoint.AccountsAfter(dir, after, errp)
	}
	var own []directory.Account
	a, err := dir.Account(c.Account)
	if *errp = err; a != nil && a.Login > after {
		own = append(own, *a)
	}
	return slices.Values(own)
}
