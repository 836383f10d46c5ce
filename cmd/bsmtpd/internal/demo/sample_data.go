package demo

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"mime"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/emersion/go-smtp"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/host"
	"bsmtpd/mail"
)

// sampleProvider is a demo node with sample customers and mail.
type sampleProvider struct {
	*demo
	clock   fastClock
	client  *client.Client
	servers peerServers
	rng     *rand.Rand
	sent    int
	stop    func()
	done    chan error

	mailboxPassword string // generated for mailboxUser
}

// sampleCustomer is a customer of the demo.
type sampleCustomer struct {
	login, company, locale string
	serverKind             string // good, closed, busy or strict
	online                 bool
	filtered               bool
	quota                  int64
	mailPercent            int // the customer's percentage of all messages
}

var sampleCustomers = []sampleCustomer{
	{"jansen", "Jansen Installatietechniek", "nl", "closed", true, true, 1 << 30, 14},
	{"bakker", "Bakkerij Bakker", "nl", "good", true, true, 200 << 20, 12},
	{"devries", "De Vries Accountants", "nl", "good", true, true, 1 << 30, 22},
	{"kapteijn", "Kapteijn Watersport", "nl", "closed", false, false, 20 << 20, 3},
	{"mulder", "Mulder Transport", "nl", "busy", true, true, 1 << 30, 9},
	{"smith", "Smith Language School", "en", "good", true, false, 20 << 20, 8},
	{"linde", "Basisschool De Linde", "nl", "good", false, true, 200 << 20, 10},
	{"drukkerij-bos", "Drukkerij Bos", "nl", "good", true, true, 1 << 30, 10},
	{"visser", "Garage Visser", "nl", "strict", true, false, 20 << 20, 5},
	{"dekker", "Notaris Dekker", "nl", "good", true, true, 1 << 30, 7},
}

// mirrorPassword unlocks the mirror of jansen.example.
const mirrorPassword = "the demo has no secrets"

// mailboxUser is the address of a user mailbox in the account smith.
const mailboxUser = "emma@smith.example"

// createAccounts creates the sample customers with their domains and login events, and adds a user mailbox, a mirror,
// a relay server and a blocklist entry.
func (p *sampleProvider) createAccounts() error {
	p.rng = p.Host.Rand("demo town")
	if _, err := p.client.AddAccount(p.ctx, wire.Account{Login: "postmaster"}); err != nil { // for smtpd.postmaster
		return err
	}
	if _, err := p.client.SetPassword(p.ctx, "postmaster", "", wire.SetPassword{}); err != nil { // mail that nobody can read causes a warning
		return err
	}
	for i, customer := range sampleCustomers {
		login, address := mail.Login(customer.login), fmt.Sprintf("127.0.1.%d", i+1)
		a := wire.Account{Login: login, Addresses: []string{address}, Route: p.servers.addr(customer.serverKind), Locale: customer.locale, Filtered: customer.filtered, Quota: customer.quota,
			Contact: mail.Address("beheer@" + customer.login + ".example"), Access: "adsl", Plan: "paid"}
		if _, err := p.client.AddAccount(p.ctx, a); err != nil {
			return err
		}
		if _, err := p.client.AddDomain(p.ctx, wire.Domain{Name: mail.Domain(customer.login + ".example"), Login: login}); err != nil {
			return err
		}
		event := wire.LoginEvent{Login: login, Address: address, NAS: "nas1", Session: fmt.Sprintf("%08x", i+1)}
		if _, err := p.client.SendLogin(p.ctx, event); err != nil {
			return err
		}
		if customer.online {
			continue
		}
		event.Event = "stop"
		if _, err := p.client.SendLogin(p.ctx, event); err != nil {
			return err
		}
	}
	if _, err := p.client.AddDomain(p.ctx, wire.Domain{Name: "jansen-installatie.example", Login: "jansen"}); err != nil {
		return err
	}
	mailbox, err := p.client.AddUserMailbox(p.ctx, "smith", wire.AddUserMailbox{Address: mailboxUser, Password: &wire.SetPassword{}})
	if err != nil {
		return err
	}
	p.mailboxPassword = mailbox.Secret
	if _, err := p.client.SetMirror(p.ctx, "jansen.example", wire.SetMirror{Keep: "3d", Password: mirrorPassword}); err != nil {
		return err
	}
	if err := p.client.PutRelayServer(p.ctx, "drukkerij-bos", "127.0.0.1", "office server"); err != nil {
		return err
	}
	_, err = p.client.PutEntry(p.ctx, wire.ListPut{Whom: "@casino.example", Reason: "last week's spam run, case 4711"})
	return err
}

// simulateDay generates a day of mail on the fast clock, with a peak in the late morning.
func (p *sampleProvider) simulateDay() error {
	const interval = 10 * time.Minute
	tick := func() error { _, err := p.client.Status(p.ctx); return err }
	for range int(historySpan/interval) - 1 {
		hour := float64(p.clock.now().Hour()) + float64(p.clock.now().Minute())/60
		rate := 1.0
		if hour > 7 && hour < 19 {
			rate = 3 + 5*(1-min(1, abs(hour-11)/6))
		}
		if err := p.sendRandomMessages(int(rate) + p.rng.IntN(3)); err != nil {
			return err
		}
		if err := p.waitForDelivery(); err != nil {
			return err
		}
		if err := p.clock.advance(interval, tick); err != nil {
			return err
		}
	}
	return p.clock.advance(historySpan, tick)
}

// waitForDelivery waits briefly until the queues of customers with a working server are empty, so that their mail
// is delivered before the clock advances.
func (p *sampleProvider) waitForDelivery() error {
	for range 40 {
		pending := false
		for q, err := range p.client.Queues(p.ctx, false, false, client.Page{}) {
			if err != nil {
				return err
			}
			pending = pending || q.Messages > 0 && slices.ContainsFunc(sampleCustomers, func(customer sampleCustomer) bool {
				return customer.serverKind == "good" && q.Queue == "account/"+customer.login
			})
		}
		if !pending {
			return nil
		}
		time.Sleep(5 * time.Millisecond)
	}
	return nil // a slow delivery is not an error
}

func abs(x float64) float64 { return max(x, -x) }

// simulateOperator performs some typical operator actions, and then fills the mailboxes.
func (p *sampleProvider) simulateOperator() error {
	if err := p.client.HoldQueue(p.ctx, "account/linde", wire.QueueHold{Reason: "server migration tonight; Mr. Smit will call"}); err != nil {
		return err
	}
	if _, err := p.client.Act(p.ctx, wire.Action{Action: "remove", Filter: &wire.Filter{Sender: "@winbonus.example", Account: "jansen"}, Reason: "spam run, case 4712"}, nil); err != nil {
		return err
	}
	if _, err := p.client.SetAccount(p.ctx, "bakker", wire.AccountPatch{Quota: new(int64(500 << 20))}); err != nil {
		return err
	}
	return p.fillMailboxes()
}

// sampleMessage is a message that the demo sends to its customers.
type sampleMessage struct {
	name, from, subject, body string
	attachment                string // file name; empty if there is no attachment
}

var hamMessages = []sampleMessage{
	{"Anna Smit", "anna@dakwerk.example", "Offerte dakkapel, met tekening", "Beste Kees, hierbij de offerte voor de dakkapel. Groeten, Anna", ""},
	{"Bouwmaat Zaandam", "administratie@bouwmaat.example", "Factuur 2026-1187", "Geachte heer, bijgaand de factuur van november.", ""},
	{"Pieter de Wit", "pieter@dewit.example", "Afspraak donderdag", "Kan het ook om half drie? Dan neem ik de sleutels mee.", ""},
	{"Helen Carter", "helen@carter.example", "Minutes of Monday’s meeting", "Please find the minutes below. The next meeting is on the 14th.", ""},
	{"Gemeente Purmerend", "vergunningen@gemeente.example", "Uw aanvraag 88120", "Wij hebben uw aanvraag ontvangen en behandelen die binnen acht weken.", ""},
	{"Sanne", "sanne@school.example", "Foto’s van het uitje", "Beste ouders, de foto’s van het schooluitje staan in het album van groep zes. Volgende week komen de laatste erbij. Met vriendelijke groet, Sanne", ""},
	{"Groothandel Van Dam", "orders@vandam.example", "Orderbevestiging 40012", "Uw bestelling wordt morgen tussen 8 en 10 uur geleverd.", ""},
}

var spamMessages = []sampleMessage{
	{"Win Bonus", "prize@winbonus.example", "You have WON a bonus of EUR 500", "Dear winner! Casino bonus, free spins, money, a million dollars: click\r\nhttp://casino.example/win now! Cheap pills, credit, loan guaranteed!!!", ""},
	{"Pakketdienst", "bezorging@track-pakket.example", "Uw pakket kon niet worden bezorgd", "Dear customer! Click http://track.example/pay now! Free money, casino bonus, credit, loan guaranteed, cheap pills!!!", ""},
	{"Administratie", "facturen@kantoor.example", "Factuur 20261187", "Open de factuur in de bijlage.", "factuur.pdf.exe"},
	{"Scanner", "printer@kantoor.example", "Scan van uw printer", "Zie bijlage.", "scan_0012.scr"},
}

// sendRandomMessages sends n sample messages in one SMTP session.
func (p *sampleProvider) sendRandomMessages(n int) error {
	conn, err := p.dial()
	if err != nil {
		return err
	}
	c := smtp.NewClient(conn)
	defer c.Close()
	for range n {
		msg := hamMessages[p.rng.IntN(len(hamMessages))]
		if p.rng.IntN(12) == 0 {
			msg = spamMessages[p.rng.IntN(len(spamMessages))]
		}
		if err := p.sendSample(c, msg, p.randomRecipient()); err != nil {
			return err
		}
	}
	return c.Quit()
}

func (p *sampleProvider) randomRecipient() string {
	n := p.rng.IntN(100)
	for _, customer := range sampleCustomers {
		if n -= customer.mailPercent; n < 0 {
			return []string{"info", "kees", "administratie"}[p.rng.IntN(3)] + "@" + customer.login + ".example"
		}
	}
	return "niemand@elders.example" // an unknown domain
}

// sendSample sends one message. It ignores SMTP rejections, which are part of the demo.
func (p *sampleProvider) sendSample(c *smtp.Client, msg sampleMessage, to string) error {
	if err := c.Mail(msg.from, nil); err != nil {
		return ignoreSMTPError(err)
	}
	if err := c.Rcpt(to, nil); err != nil {
		return ignoreSMTPError(firstError(c.Reset(), err))
	}
	w, err := c.Data()
	if err != nil {
		return ignoreSMTPError(err)
	}
	p.sent++
	content := "Content-Type: text/plain; charset=utf-8\r\n\r\n" + msg.body + "\r\n"
	if msg.attachment != "" {
		content = "Content-Type: multipart/mixed; boundary=part\r\n\r\n--part\r\nContent-Type: text/plain\r\n\r\n" + msg.body + "\r\n--part\r\n" +
			"Content-Type: application/octet-stream\r\nContent-Disposition: attachment; filename=\"" + msg.attachment + "\"\r\n\r\nMZ this is no program\r\n--part--\r\n"
	}
	size := 500 + p.rng.IntN(9000)
	if p.rng.IntN(10) == 0 {
		size *= 40
	}
	fmt.Fprintf(w, "From: \"%s\" <%s>\r\nTo: <%s>\r\nSubject: %s\r\nDate: %s\r\nMessage-ID: <%d.demo@%s>\r\nMIME-Version: 1.0\r\n%s%s", msg.name, msg.from, to, mime.QEncoding.Encode("utf-8", msg.subject),
		p.clock.now().Format(time.RFC1123Z), p.sent, msg.from[strings.IndexByte(msg.from, '@')+1:], content, strings.Repeat("\r\n", size/2))
	return ignoreSMTPError(w.Close())
}

func firstError(errs ...error) error {
	for _, err := range errs {
		if err != nil {
			return err
		}
	}
	return nil
}

func ignoreSMTPError(err error) error {
	if _, ok := err.(*smtp.SMTPError); ok {
		return nil
	}
	return err
}

// peerServers are the fake mail servers that the demo node delivers to: the customers' servers and a smarthost.
type peerServers struct {
	good, busy, strict, smarthost peerServer
	closedPort                    net.Conn // its local address reserves a port that refuses connections
}

// peerServer is a fake SMTP server that discards the mail it accepts.
type peerServer struct {
	addr    string
	rcptErr *smtp.SMTPError // reply to every RCPT; nil accepts all recipients
	srv     *smtp.Server
}

func (s *peerServers) open(ctx context.Context, n host.Net) error {
	s.busy.rcptErr = &smtp.SMTPError{Code: 451, EnhancedCode: smtp.EnhancedCode{4, 3, 2}, Message: "System is busy, try later"}
	s.strict.rcptErr = &smtp.SMTPError{Code: 550, EnhancedCode: smtp.EnhancedCode{5, 7, 1}, Message: "Unable to relay"}
	for _, server := range []*peerServer{&s.good, &s.busy, &s.strict, &s.smarthost} {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			return err
		}
		server.addr = l.Addr().String()
		server.srv = smtp.NewServer(smtp.BackendFunc(func(*smtp.Conn) (smtp.Session, error) { return peerSession{server.rcptErr}, nil }))
		server.srv.Domain = "mail.customer.example"
		go server.srv.Serve(l)
	}
	var err error
	s.closedPort, err = n.Dial(ctx, "tcp", netip.Addr{}, s.good.addr)
	return err
}

func (s *peerServers) addr(kind string) string {
	switch kind {
	case "closed":
		return s.closedPort.LocalAddr().String()
	case "busy":
		return s.busy.addr
	case "strict":
		return s.strict.addr
	}
	return s.good.addr
}

func (s *peerServers) close() {
	if s.closedPort != nil {
		s.closedPort.Close()
	}
	for _, server := range []*peerServer{&s.good, &s.busy, &s.strict, &s.smarthost} {
		if server.srv != nil {
			server.srv.Close()
		}
	}
}

// peerSession is an SMTP session of a peerServer.
type peerSession struct{ rcptErr *smtp.SMTPError }

var _ smtp.Session = peerSession{}

func (s peerSession) Mail(string, *smtp.MailOptions) error { return nil }
func (s peerSession) Reset()                               {}
func (s peerSession) Logout() error                        { return nil }

func (s peerSession) Rcpt(string, *smtp.RcptOptions) error {
	if s.rcptErr != nil {
		return s.rcptErr
	}
	return nil
}

func (s peerSession) Data(r io.Reader) error {
	_, err := io.Copy(io.Discard, r)
	return err
}

// fakeDNS has fixed answers for the sample domains, so that the demo makes no real DNS queries.
type fakeDNS struct{}

var _ host.DNS = fakeDNS{}

// MX implements host.DNS. All domains point to the provider, except one whose primary MX was never updated.
func (fakeDNS) MX(_ context.Context, domain string) ([]*net.MX, bool, error) {
	if strings.TrimSuffix(domain, ".") == "jansen-installatie.example" {
		return []*net.MX{{Host: "mail.oudeprovider.example.", Pref: 10}, {Host: "mx2.lijnwerk.example.", Pref: 20}}, false, nil
	}
	return []*net.MX{{Host: "mx1.lijnwerk.example.", Pref: 10}, {Host: "mx2.lijnwerk.example.", Pref: 20}}, false, nil
}

// Addrs implements host.DNS.
func (fakeDNS) Addrs(_ context.Context, name string) ([]netip.Addr, bool, error) {
	if name == "mx1.lijnwerk.example" || name == "mx2.lijnwerk.example" {
		return []netip.Addr{netip.AddrFrom4([4]byte{192, 0, 2, 25})}, false, nil
	}
	return nil, false, host.NotFoundError(name, host.ErrNoName)
}

// Resolvers implements host.MultiResolver with two resolvers that always agree.
func (d fakeDNS) Resolvers() []host.Resolver {
	return []host.Resolver{{Address: "ns1", DNS: d}, {Address: "ns2", DNS: d}}
}

// TXT implements host.DNS.
func (fakeDNS) TXT(_ context.Context, name string) ([]string, error) {
	if strings.Contains(name, "_") || strings.HasPrefix(name, "jansen-installatie") {
		return nil, host.NotFoundError(name, host.ErrNoRecord)
	}
	return []string{"v=spf1 ip4:127.0.0.0/8 -all"}, nil
}

// PTR implements host.DNS.
func (fakeDNS) PTR(_ context.Context, a netip.Addr) ([]string, error) {
	return []string{"mail.customer.example."}, nil
}
