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

// hop is one parsed Received header.
type hop struct {
	client netip.Addr // the sending host
	by     string     // name of the receiving server
	to     string     // the recipient; empty if absent or redacted
	at     time.Time
	id     mail.ID // the receiving server's queue ID; 0 if absent or not in this system's format
}

// parseReceived parses a Received header (RFC 5321 section 4.4). ok is false if it has no client IP address or no
// date, as in the headers that servers add for internal steps.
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
	// Use the last IP address. The client's HELO name comes first and may also be an address.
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
	if _, id, found := strings.Cut(by, " id "); found {
		id, _, _ = strings.Cut(id, " ")
		h.id, _ = mail.ParseID(id)
	}
	var err error
	h.at, err = netmail.ParseDate(strings.TrimSpace(field[semicolon+1:]))
	return h, err == nil && h.client.IsValid()
}

// searchWindows are the periods after a Received header's date in which the history is searched, shortest and
// likeliest first. The history records when a message was accepted, which is later than that date. Node clocks
// differ only slightly.
var searchWindows = []time.Duration{time.Minute, 20 * time.Minute}

const (
	maxClockSkew  = 5 * time.Second
	maxHops       = 30
	maxCandidates = 500 // history entries compared per client
)

// isOwnHost reports whether name appears to be a node of this cluster. It accepts any host in the same parent
// domain as an MX host or this server, because nodes typically have names such as mx1 and mx2.
func (h *SenderHandler) isOwnHost(name string) bool {
	_, domain, _ := strings.Cut(name, ".")
	return slices.ContainsFunc(append(h.Addresses.MXHosts(), h.Hostname), func(own string) bool {
		_, ownDomain, _ := strings.Cut(own, ".")
		return strings.EqualFold(name, own) || ownDomain != "" && strings.EqualFold(domain, ownDomain)
	})
}

// findInHistory searches the history for a message by the queue ID in its Received headers, or else by the client,
// time and recipient. It returns the entry, or nil, and the parsed headers.
//
// A complainant may have redacted the recipient. A search without a recipient uses only the headers added by this
// cluster, because the client in another header may have sent other messages to other recipients.
func (h *SenderHandler) findInHistory(c endpoint.Caller, received []string) (*wire.HistoryRow, []hop, error) {
	var hops []hop
	for _, field := range received[:min(len(received), maxHops)] {
		if step, ok := parseReceived(field); ok {
			hops = append(hops, step)
		}
	}
	for _, step := range hops {
		if row, err := h.findByQueueID(c, step); row != nil || err != nil {
			return row, hops, err
		}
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

// findByQueueID returns the message with a hop's queue ID, or nil. The client and time must match too, because the
// header may be forged or come from another system.
func (h *SenderHandler) findByQueueID(c endpoint.Caller, step hop) (*wire.HistoryRow, error) {
	if step.id == 0 {
		return nil, nil
	}
	entries, err := h.Node.History().Lookup(history.AttemptID{ID: step.id}, c.Account)
	var found *wire.HistoryRow
	view := tracking.NewView(h.Node.Directory(), h.Node.History(), c)
	for _, e := range entries {
		delay := e.At.Std().Sub(step.at)
		if e.Client != step.client || delay < -maxClockSkew || delay > slices.Max(searchWindows) || !view.FilterEntry(&e) {
			continue
		}
		if row := tracking.EntryToWire(&e); found == nil || row.Sent { // a complaint is about the sender
			found = &row
		}
	}
	return found, endpoint.IgnoreCorrupt(err)
}

// findAccepted returns the first message accepted from a hop's client at or after the hop's time. If there is none,
// it returns one from just before that time, to allow for a slow clock, or else nil.
func (h *SenderHandler) findAccepted(c endpoint.Caller, step hop, to string, window time.Duration) (*wire.HistoryRow, error) {
	q := &history.Query{AllAccounts: c.Account == "", Login: c.Account, Client: netip.PrefixFrom(step.client, step.client.BitLen()),
		Since: mail.At(step.at.Add(-maxClockSkew)), Until: mail.At(step.at.Add(window))}
	if to != "" {
		q.To = history.NewPattern(to)
	}
	tracking.NewView(h.Node.Directory(), h.Node.History(), c).Restrict(q)
	page, err := h.Node.History().Search(q, history.Cursor{}, maxCandidates)
	if err != nil {
		return nil, err
	}
	var last *wire.HistoryRow
	for _, e := range slices.Backward(page.Entries) { // oldest first
		if row := tracking.EntryToWire(&e); row.State != "refused" {
			if last = &row; !row.Time.Before(step.at) {
				break
			}
		}
	}
	return last, nil
}

// warnIfAmbiguous adds a warning to out if other messages arrived from the same IP address within seconds and the
// headers name neither the recipient nor the queue ID. The messages cannot be distinguished then, so the wrong sender might be
// blocked.
func (h *SenderHandler) warnIfAmbiguous(hops []hop, row *wire.HistoryRow, out *wire.HeaderCheck) error {
	client, err := netip.ParseAddr(row.Client)
	if err != nil || slices.ContainsFunc(hops, func(step hop) bool { return step.id.String() == row.ID || slices.Contains(row.Recipients, step.to) }) {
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

// traceOrigin uses the Received headers to find the customer who sent or received a message. It is needed for
// messages without a summary header, which include all outbound mail.
func (h *SenderHandler) traceOrigin(c endpoint.Caller, received []string, out *wire.HeaderCheck) error {
	row, hops, err := h.findInHistory(c, received)
	if err != nil {
		return err
	}
	if row != nil {
		tracking.HideStaffReasons(c, row)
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

// traceLocalSender handles a message that one customer's server sent to another customer, and reports whether that
// is the case. It identifies the sender by IP address, because spam has forged addresses, and the summary header
// and the history name only the receiving account.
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

// adviseBlocking sets advice on how to find a sender's other mail and block the server that sent it.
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

// sendingServer returns the name of the server that sent a message, as used to set its reputation. It returns "" if
// that is unknown, as when the account has several servers that authenticate.
func (h *SenderHandler) sendingServer(row *wire.HistoryRow) (string, error) {
	addr, err := netip.ParseAddr(row.Client)
	if err != nil {
		return "", nil // the history recorded only the network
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

// describeUntraced explains a message that is not in the history. Its earliest Received headers may be forged.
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

// ownerOfIP returns the account that has a as a fixed IP address or as a registered sending server, or "" if there
// is none.
func (h *SenderHandler) ownerOfIP(a netip.Addr) (mail.Login, error) {
	login, err := h.Node.Directory().ByAddress(a)
	if login != "" || err != nil {
		return login, endpoint.IgnoreCorrupt(err)
	}
	server, _, err := h.Node.Relay().ClientAt(a)
	return server.Login, endpoint.IgnoreCorrupt(err)
}
