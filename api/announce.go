package api

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/account/directory"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

func (s *Server) registerAnnouncements(a huma.API) {
	const tag = "delivery"
	register(a, call("GET", "/delivery/announcements", tag, "list-announcements", "List source IP announcements and their progress", ScopeRead), s.listAnnouncements)
	register(a, call("POST", "/delivery/announcements", tag, "announce", "Notify all customers by email of additional source IPs", ScopeAdmin), s.announce)
	register(a, call("DELETE", "/delivery/announcements", tag, "withdraw", "Withdraw a source IP announcement", ScopeAdmin), s.withdraw)
}

// sourceAhead is an address from which customers will get mail.
type sourceAhead struct {
	addr netip.Addr
	from mail.Time
}

// expected adds to the addresses of all nodes those that customers were told of. From their day on they
// are as the others; before it they are ahead.
func (s *Server) expected(addrs []netip.Addr) (now []netip.Addr, ahead []sourceAhead, err error) {
	all, err := s.deps.Node.Directory().Announcements()
	known := len(addrs) > 0 // else a list with nothing but these would shut out what comes now
	for _, a := range all {
		for _, addr := range a.Addresses {
			switch {
			case slices.Contains(addrs, addr):
			case a.From > s.deps.Node.Now():
				ahead = append(ahead, sourceAhead{addr, a.From})
			case known:
				addrs = append(addrs, addr)
			}
		}
	}
	return addrs, ahead, err
}

// withAhead are the addresses that customers let in today, so that they need not do it twice.
func withAhead(addrs []netip.Addr, ahead []sourceAhead) []netip.Addr {
	addrs = slices.Clip(addrs)
	for _, a := range ahead {
		addrs = append(addrs, a.addr)
	}
	return addrs
}

func (s *Server) listAnnouncements(context.Context, *struct{}) (*body[[]wire.Announcement], error) {
	all, err := s.deps.Node.Directory().Announcements()
	if err != nil {
		return nil, err
	}
	out := []wire.Announcement{}
	for i := range all {
		out = append(out, announcementOut(&all[i]))
	}
	return &body[[]wire.Announcement]{out}, nil
}

func announcementOut(a *directory.Announcement) wire.Announcement {
	out := wire.Announcement{Addresses: []string{}, From: a.From.Std().Format(time.DateOnly), At: a.At.Std(), By: a.By, Customers: a.Customers,
		Told: a.Told, Silent: a.Silent, Closed: a.Closed, Done: a.Done.Std()}
	for _, addr := range a.Addresses {
		out.Addresses = append(out.Addresses, addr.String())
	}
	return out
}

// announce answers with what was begun. A dry run has nobody told, and counts all who would not be.
func (s *Server) announce(ctx context.Context, in *struct{ Body wire.PutAnnouncement }) (*body[wire.Announcement], error) {
	from, err := time.Parse(time.DateOnly, in.Body.From)
	if err != nil {
		return nil, mail.Fail(mail.Invalid, fmt.Sprintf("invalid date %q; use the format 2027-01-15", in.Body.From))
	}
	c := directory.Announce{From: mail.At(from), Soon: in.Body.Soon, By: callerOf(ctx).Name, Reason: in.Body.Reason}
	now, _, _, err := s.allSources(ctx)
	if err != nil {
		return nil, err
	}
	for _, text := range in.Body.Addresses {
		addr, err := netip.ParseAddr(text)
		if err != nil {
			return nil, mail.Fail(mail.Invalid, fmt.Sprintf("%q is not an IP address", text))
		}
		if addr = addr.Unmap(); slices.Contains(now, addr) {
			return nil, mail.Fail(mail.Exists, fmt.Sprintf("%s is already a source IP and is already listed for customers", addr))
		}
		c.Addresses = append(c.Addresses, addr)
	}
	rows := s.deps.Node.Directory()
	if err := s.deps.Node.MayAnnounce(); err != nil {
		return nil, err
	}
	if err := c.Check(rows, s.deps.Node.Now()); err != nil {
		return nil, err
	}
	customers, but, err := rows.Audience()
	if err != nil {
		return nil, err
	}
	c.Customers = customers
	out := announcementOut(&directory.Announcement{Addresses: c.Addresses, From: c.From, By: c.By, Customers: customers, Untold: but})
	if !in.Body.DryRun {
		err = s.deps.Node.Announce(ctx, c)
	}
	return &body[wire.Announcement]{out}, err
}

func (s *Server) withdraw(ctx context.Context, in *struct {
	Address string `query:"address" required:"true" example:"192.0.2.9"`
	Reason  string `query:"reason" maxLength:"500" doc:"reason to record in the audit log"`
}) (*struct{}, error) {
	addr, err := netip.ParseAddr(in.Address)
	if err != nil {
		return nil, mail.Fail(mail.Invalid, fmt.Sprintf("%q is not an IP address", in.Address))
	}
	return nil, s.deps.Node.Withdraw(ctx, directory.Withdraw{Address: addr.Unmap(), By: callerOf(ctx).Name, Reason: in.Reason})
}
