package diagnose

import (
	"fmt"
	netmail "net/mail"
	"net/netip"
	"slices"
	"strings"
	"time"

	"bsmtpd/account/relay"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/tracking"
	"bsmtpd/api/wire"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/spool/history"
)

// hop is what a Received field tells of one step of a message.
type hop struct {
	client netip.Addr // who has brought it
	by     string     // to which server
	to     string     // empty: it is not told, or was taken out
	at     time.Time
}

// parseReceived reads a Received field (RFC 5321 section 4.4). It is false for one that names no address or
// time, such as those that servers write of what they do themselves.
func parseReceived(field string) (h hop, ok bool) {
	field = strings.Join(strings.Fields(field), " ")
	semicolon := strings.LastIndexByte(field, ';')
	if semicolon < 0 {
		return h, false
	}
	from, by, _ := strings.Cut(field[:semicolon], " by ")
	if !strings.HasPrefix(strings.ToLower(from), "from ") {
		return h, false
	}
	// The name that the client gives itself stands first, and may be an address, too: the last one counts.
	for _, word := range strings.FieldsFunc(from, func(r rune) bool { return strings.ContainsRune(" ()[]", r) }) {
		if ip, err := netip.ParseAddr(strings.TrimPrefix(word, "IPv6:")); err == nil {
			h.client = ip.Unmap().WithZone("")
		}
	}
	h.by, _, _ = strings.Cut(by, " ")
	if _, to, found := strings.Cut(by, " for <"); found {
		if to, _, _ = strings.Cut(to, ">"); strings.Contains(to, "@") {
			h.to = to
		}
	}
	var err error
	h.at, err = netmail.ParseDate(strings.TrimSpace(field[semicolon+1:]))
	return h, err == nil && h.client.IsValid()
}

// A message is in the history when it was taken, which is after the time in its Received field: the
// sooner the likelier. Clocks of nodes differ by little.
var searchWindows = []time.Duration{time.Minute, 20 * time.Minute}

const (
	maxClockSkew  = 5 * time.Second
	maxHops       = 30
	maxCandidates = 500 // attempts of one client that are compared
)

// isOwnHost reports whether a server is one of this cluster: they are called mx1 and mx2 of one domain.
func (h *SenderHandler) isOwnHost(name string) bool {
	_, domain, _ := strings.Cut(name, ".")
	return slices.ContainsFunc(append(h.Addresses.MXHosts(), h.Hostname), func(own string) bool {
		_, ownDomain, _ := strings.Cut(own, ".")
		return strings.EqualFold(name, own) || ownDomain != "" && strings.EqualFold(domain, ownDomain)
	})
}

// findInHistory looks for the message in the history, by who brought it, when, and for whom. Whoever complains
// may have taken the recipient out: then only the field counts that one of ours has written, for his computer
// may have brought others to others.
func (h *SenderHandler) findInHistory(c endpoint.Caller, received []string) (*wire.HistoryRow, []hop, error) {
	var hops []hop
	for _, field := range received[:min(len(received), maxHops)] {
		if step, ok := parseReceived(field); ok {
			hops = append(hops, step)
		}
	}
	for _, step := range hops {
		for _, to := range slices.Compact([]string{step.to, ""}) {
			if to == "" && !h.isOwnHost(step.by) {
				continue
			}
			for _, window := range searchWindows {
				if row, err := h.findAccepted(c, step, to, window); row != nil || err != nil {
					return row, hops, err
				}
			}
		}
	}
	return nil, hops, nil
}

// findAccepted is the message that was taken from a client soonest after a time. Only where there is none, a clock that is behind
// may have put it before.
func (h *SenderHandler) findAccepted(c endpoint.Caller, step hop, to string, window time.Duration) (*wire.HistoryRow, error) {
	q := &history.Query{AllAccounts: c.Account == "", Login: c.Account, Client: netip.PrefixFrom(step.client, step.client.BitLen()),
		Since: mail.At(step.at.Add(-maxClockSkew)), Until: mail.At(step.at.Add(window))}
	if to != "" {
		q.To = history.NewPattern(to)
	}
	page, err := h.Node.History().Search(q, history.Cursor{}, maxCandidates)
	if err != nil {
		return nil, err
	}
	var last *wire.HistoryRow
	for _, e := range slices.Backward(page.Entries) { // the newest stands first
		if row := tracking.EntryToWire(&e); row.State != "refused" && !tracking.HidesEntry(h.Node.Directory(), c, &e) {
			if last = &row; !row.Time.Before(step.at) {
				break
			}
		}
	}
	return last, nil
}

// warnIfAmbiguous says that others came from the same address in the same seconds: without the recipient in the header nobody can
// tell them apart, and somebody is going to be stopped.
func (h *SenderHandler) warnIfAmbiguous(hops []hop, row *wire.HistoryRow, out *wire.HeaderCheck) error {
	client, err := netip.ParseAddr(row.Client)
	if err != nil || slices.ContainsFunc(hops, func(step hop) bool { return slices.Contains(row.Recipients, step.to) }) {
		return nil
	}
	page, err := h.Node.History().Search(&history.Query{AllAccounts: true, Client: netip.PrefixFrom(client, client.BitLen()),
		Since: mail.At(row.Time.Add(-maxClockSkew)), Until: mail.At(row.Time.Add(maxClockSkew))}, history.Cursor{}, maxCandidates)
	if err != nil {
		return endpoint.IgnoreCorrupt(err)
	}
	seen := map[string]bool{row.ID: true}
	for _, e := range page.Entries {
		if other := tracking.EntryToWire(&e); other.State != "refused" {
			seen[other.ID] = true
		}
	}
	if n := len(seen) - 1; n > 0 {
		out.Means += fmt.Sprintf(" (%s arrived from that address within seconds; confirm that the sender is %s)", endpoint.Plural(n, "other message"), row.Sender)
	}
	return nil
}

// traceOrigin says whose a message is that has no field of the filter: customers' mail to the world has none.
func (h *SenderHandler) traceOrigin(c endpoint.Caller, received []string, out *wire.HeaderCheck) error {
	row, hops, err := h.findInHistory(c, received)
	if err != nil {
		return err
	}
	out.Message = row
	if row != nil && !row.Sent && c.Account == "" {
		if handled, err := h.traceLocalSender(hops, row, out); handled || err != nil {
			return err
		}
	}
	if out.Result != string(policy.Absent) || len(hops) == 0 {
		return nil
	}
	if row == nil {
		return h.describeUntraced(c, hops, out)
	}
	if !row.Sent {
		out.Means = fmt.Sprintf("this message passed through our servers as inbound mail for customer %s", row.Account)
		out.Advice = fmt.Sprintf("no action needed; to trace the message: bsmtpd history show %s", row.ID)
		return nil
	}
	out.Means = fmt.Sprintf("customer %s sent this message through our servers from %s", row.Account, row.Client)
	if err := h.warnIfAmbiguous(hops, row, out); err != nil {
		return err
	}
	return h.adviseBlocking(row, "--account "+string(row.Account)+" --sent", out)
}

// traceLocalSender tells of a message that one customer's server has brought for another. Spam has other people's names on it, and
// the filter's field and the history name him who got it.
func (h *SenderHandler) traceLocalSender(hops []hop, row *wire.HistoryRow, out *wire.HeaderCheck) (bool, error) {
	addr, err := netip.ParseAddr(row.Client)
	if err != nil {
		return false, nil
	}
	sender, err := h.ownerOfIP(addr)
	if err != nil || sender == "" || sender == row.Account {
		return false, err
	}
	out.Means = fmt.Sprintf("customer %s sent this message to customer %s from %s", sender, row.Account, row.Client)
	if err := h.warnIfAmbiguous(hops, row, out); err != nil {
		return true, err
	}
	senderRow := *row
	senderRow.Account = sender
	err = h.adviseBlocking(&senderRow, "--client "+row.Client, out)
	out.Advice = fmt.Sprintf("to reject this host's unauthenticated mail on port 25, run \"bsmtpd block add %s\"; %s", row.Client, out.Advice)
	return true, err
}

// adviseBlocking says how to stop what has sent a message, and how to find the rest of it.
func (h *SenderHandler) adviseBlocking(row *wire.HistoryRow, searchArgs string, out *wire.HeaderCheck) error {
	out.Sender = row.Account
	server, err := h.sendingServer(row)
	if err != nil {
		return err
	}
	out.Advice = fmt.Sprintf("review the customer's other mail: bsmtpd history search %s. If it is spam, block the sending server: ", searchArgs)
	if server == "" {
		out.Advice += fmt.Sprintf("find its name with \"bsmtpd relay server list %s\", then run ", row.Account)
		server = "SERVER"
	}
	out.Advice += fmt.Sprintf("bsmtpd relay server set %s %s unsafe --reason REASON", row.Account, server)
	return nil
}

// sendingServer names the server that has sent a message, as its trust is set; empty: it is one of several
// that log in.
func (h *SenderHandler) sendingServer(row *wire.HistoryRow) (string, error) {
	addr, err := netip.ParseAddr(row.Client)
	if err != nil {
		return "", nil // it was written down as a network
	}
	r := senderRanking{h: h, now: h.Node.Now(), since: mail.At(row.Time.Add(-time.Hour)), byClient: map[relay.Client]*wire.RelaySender{}}
	c, err := r.resolveClient(senderKey{login: row.Account, addr: addr})
	if err != nil {
		return "", endpoint.IgnoreCorrupt(err)
	}
	stats := r.statsFor(c)
	if err := r.addServerInfo(c); err != nil || len(stats.Servers) != 1 {
		return "", endpoint.IgnoreCorrupt(err)
	}
	return stats.Servers[0], nil
}

// describeUntraced tells of a message that the history does not know. Its lowest fields may be made up.
func (h *SenderHandler) describeUntraced(c endpoint.Caller, hops []hop, out *wire.HeaderCheck) error {
	out.Means = "this message did not pass through our servers: no history entry matches its Received headers"
	out.Advice = "to report abuse, contact the owner of the IP address in the topmost trusted Received header. " +
		"If you received the message although your mail is routed through us, " + out.Advice
	for _, step := range hops {
		login, err := h.ownerOfIP(step.client)
		if err != nil {
			return err
		}
		if login != "" && (c.Account == "" || c.Account == login) {
			out.Means = fmt.Sprintf("no history entry matches this message, but its headers contain %s, an IP address of customer %s", step.client, login)
			out.Advice = "check the log of the customer's server: it may have sent the message directly, the history entry may have expired, " +
				"or the header may be forged"
			return nil
		}
	}
	return nil
}

// ownerOfIP is the customer who has an address: of his line, or of a server that may send.
func (h *SenderHandler) ownerOfIP(a netip.Addr) (mail.Login, error) {
	login, err := h.Node.Directory().ByAddress(a)
	if login != "" || err != nil {
		return login, endpoint.IgnoreCorrupt(err)
	}
	server, _, err := h.Node.Relay().ByAddress(a)
	return server.Login, endpoint.IgnoreCorrupt(err)
}
