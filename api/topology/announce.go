package topology

import (
	"context"
	"net/netip"
	"slices"
	"time"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/account/directory"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
)

// SourceHandler lists the source IPs for delivery to customers, and announces new ones.
type SourceHandler struct {
	Node Node

	Addresses *Addresses
}

// Register adds the handler's endpoints to the API.
func (h *SourceHandler) Register(a huma.API) {
	g := endpoint.NewGroup(a, "delivery")
	g.WithReadScope().Handle("GET", "/delivery/announcements", "list-announcements",
		"List source IP announcements and their progress", h.listAnnouncements)
	g.Handle("POST", "/delivery/announcements", "announce", "Notify all customers by email of additional source IPs", h.announce)
	g.Handle("DELETE", "/delivery/announcements", "withdraw", "Withdraw a source IP announcement", h.withdraw)
	g.WithFreshness(endpoint.AllowStale).ForAccount(endpoint.ByCaller).WithReadScope().Handle("GET", "/delivery/sources", "sources",
		"List the source IPs used for delivery to customers, with sample server and firewall configuration", h.listSources)
}

// UpcomingSource is an announced source IP and the date from which it will be used.
type UpcomingSource struct {
	Addr netip.Addr
	From mail.Time
}

// MergeAnnounced combines the nodes' source IPs, addrs, with the addresses announced to customers. An announced
// address is returned in upcoming before its start date, and in current from then on.
func (h *SourceHandler) MergeAnnounced(addrs []netip.Addr) (current []netip.Addr, upcoming []UpcomingSource, err error) {
	announcements, err := h.Node.Directory().Announcements()
	known := len(addrs) > 0 // an allowlist of only the announced addresses would block the current, unknown ones
	for _, a := range announcements {
		for _, addr := range a.Addresses {
			switch {
			case slices.Contains(addrs, addr):
			case a.From > h.Node.Now():
				upcoming = append(upcoming, UpcomingSource{addr, a.From})
			case known:
				addrs = append(addrs, addr)
			}
		}
	}
	return addrs, upcoming, err
}

// WithUpcoming returns addrs followed by the upcoming addresses. Customers should allow all of them now, so that
// they need to change their configuration only once.
func WithUpcoming(addrs []netip.Addr, upcoming []UpcomingSource) []netip.Addr {
	addrs = slices.Clip(addrs)
	for _, a := range upcoming {
		addrs = append(addrs, a.Addr)
	}
	return addrs
}

func (h *SourceHandler) listAnnouncements(context.Context, *struct{}) (*endpoint.Response[[]wire.Announcement], error) {
	announcements, err := h.Node.Directory().Announcements()
	if err != nil {
		return nil, err
	}
	out := []wire.Announcement{}
	for i := range announcements {
		out = append(out, announcementToWire(&announcements[i]))
	}
	return endpoint.Respond(out), nil
}

func announcementToWire(a *directory.Announcement) wire.Announcement {
	out := wire.Announcement{Addresses: []string{}, From: a.From.Std().Format(time.DateOnly), At: a.At.Std(), By: a.By, Customers: a.Customers,
		Told: a.Notified, Silent: a.NoContact, Closed: a.Inactive, Done: a.CompletedAt.Std()}
	for _, addr := range a.Addresses {
		out.Addresses = append(out.Addresses, addr.String())
	}
	return out
}

// announce starts notifying customers of new source IPs and returns the announcement. A dry run sends nothing, but
// still counts the customers who would and would not be notified.
func (h *SourceHandler) announce(ctx context.Context, in *struct{ Body wire.PutAnnouncement }) (*endpoint.Response[wire.Announcement], error) {
	from, err := time.Parse(time.DateOnly, in.Body.From)
	if err != nil {
		return nil, mail.Failf(mail.Invalid, "invalid date %q; use the format 2027-01-15", in.Body.From)
	}
	c := directory.Announce{From: mail.At(from), ShortNotice: in.Body.Soon, By: endpoint.CallerOf(ctx).Name, Reason: in.Body.Reason}
	current, _, _, err := h.Addresses.PushSources(ctx)
	if err != nil {
		return nil, err
	}
	for _, text := range in.Body.Addresses {
		addr, err := netip.ParseAddr(text)
		if err != nil {
			return nil, mail.Failf(mail.Invalid, "%q is not an IP address", text)
		}
		if addr = addr.Unmap(); slices.Contains(current, addr) {
			return nil, mail.Failf(mail.Exists, "%s is already a source IP and is already listed for customers", addr)
		}
		c.Addresses = append(c.Addresses, addr)
	}
	dir := h.Node.Directory()
	if err := c.Check(dir, h.Node.Now()); err != nil {
		return nil, err
	}
	customers, skipped, err := dir.CountAudience()
	if err != nil {
		return nil, err
	}
	c.Customers = customers
	out := announcementToWire(&directory.Announcement{Addresses: c.Addresses, From: c.From, By: c.By, Customers: customers, SkipCounts: skipped})
	if !in.Body.DryRun {
		err = command.Do(ctx, h.Node, c)
	}
	return endpoint.Respond(out), err
}

func (h *SourceHandler) withdraw(ctx context.Context, in *struct {
	Address string `query:"address" required:"true" example:"192.0.2.9"`
	Reason  string `query:"reason" maxLength:"500" doc:"reason to record in the audit log"`
}) (*struct{}, error) {
	addr, err := netip.ParseAddr(in.Address)
	if err != nil {
		return nil, mail.Failf(mail.Invalid, "%q is not an IP address", in.Address)
	}
	return nil, command.Do(ctx, h.Node, directory.WithdrawAnnouncement{Address: addr.Unmap(), By: endpoint.CallerOf(ctx).Name, Reason: in.Reason})
}
