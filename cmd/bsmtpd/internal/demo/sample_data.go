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

// demoTown is the provider's customers and their mail.
type demoTown struct {
	*demonstration
	clock   demoClock
	client  *client.Client
	servers townServers
	chance  *rand.Rand
	sent    int
	stop    func()
	ended   chan error
}

// townsman is a customer of the demo.
type townsman struct {
	login, company, locale string
	server                 string // good, closed, busy or strict
	online                 bool
	filtered               bool
	quota                  int64
	mails                  int // how many of a hundred messages are his
}

var townsmen = []townsman{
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

// demoMirror opens the copies of jansen.example.
const demoMirror = "the demo has no secrets"

// settle makes the customers, and what the provider has decided about some of them.
func (t *demoTown) settle() error {
	t.chance = t.Host.Rand("demo town")
	for i, m := range townsmen {
		login, address := mail.Login(m.login), fmt.Sprintf("127.0.1.%d", i+1)
		a := wire.Account{Login: login, Addresses: []string{address}, Route: t.servers.of(m.server), Locale: m.locale, Filtered: m.filtered, Quota: m.quota,
			Contact: mail.Address("beheer@" + m.login + ".example"), Access: "adsl", Plan: "paid"}
		if _, err := t.client.AddAccount(t.ctx, a); err != nil {
			return err
		}
		if _, err := t.client.AddDomain(t.ctx, wire.Domain{Name: mail.Domain(m.login + ".example"), Login: login}); err != nil {
			return err
		}
		event := wire.LoginEvent{Login: login, Address: address, NAS: "nas1", Session: fmt.Sprintf("%08x", i+1)}
		if _, err := t.client.SendLogin(t.ctx, event); err != nil {
			return err
		}
		if m.online {
			continue
		}
		event.Event = "stop"
		if _, err := t.client.SendLogin(t.ctx, event); err != nil {
			return err
		}
	}
	if _, err := t.client.AddDomain(t.ctx, wire.Domain{Name: "jansen-installatie.example", Login: "jansen"}); err != nil {
		return err
	}
	if _, err := t.client.SetMirror(t.ctx, "jansen.example", wire.SetMirror{Keep: "3d", Password: demoMirror}); err != nil {
		return err
	}
	if err := t.client.PutRelayServer(t.ctx, "drukkerij-bos", "127.0.0.1", "office server"); err != nil {
		return err
	}
	_, err := t.client.PutEntry(t.ctx, wire.ListPut{ListEntry: wire.ListEntry{Whom: "@casino.example", Reason: "last week's spam run, case 4711"}})
	return err
}

// day lets a day pass, with more mail at ten in the morning than at four.
func (t *demoTown) day() error {
	const every = 10 * time.Minute
	look := func() error { _, err := t.client.Status(t.ctx); return err }
	for range int(demoDay/every) - 1 {
		hour := float64(t.clock.now().Hour()) + float64(t.clock.now().Minute())/60
		busy := 1.0
		if hour > 7 && hour < 19 {
			busy = 3 + 5*(1-min(1, abs(hour-11)/6))
		}
		if err := t.letters(int(busy) + t.chance.IntN(3)); err != nil {
			return err
		}
		if err := t.quiet(); err != nil {
			return err
		}
		if err := t.clock.pass(every, look); err != nil {
			return err
		}
	}
	return t.clock.pass(demoDay, look)
}

// quiet waits until the letters are where they can go: whose server takes them has them at once.
func (t *demoTown) quiet() error {
	for range 40 {
		due := false
		for q, err := range t.client.Queues(t.ctx, false, false, client.Page{}) {
			if err != nil {
				return err
			}
			due = due || q.Messages > 0 && slices.ContainsFunc(townsmen, func(m townsman) bool { return m.server == "good" && q.Queue == "account/"+m.login })
		}
		if !due {
			return nil
		}
		time.Sleep(5 * time.Millisecond)
	}
	return nil // some servers are slow
}

func abs(x float64) float64 { return max(x, -x) }

// evening is what operators did.
func (t *demoTown) evening() error {
	if err := t.client.HoldQueue(t.ctx, "account/linde", wire.QueueHold{Reason: "server migration tonight; Mr. Smit will call"}); err != nil {
		return err
	}
	if _, err := t.client.Act(t.ctx, wire.Action{Action: "remove", Filter: &wire.Filter{Sender: "@winbonus.example", Account: "jansen"}, Reason: "spam run, case 4712"}, nil); err != nil {
		return err
	}
	if _, err := t.client.SetAccount(t.ctx, "bakker", wire.AccountPatch{Quota: new(int64(500 << 20))}); err != nil {
		return err
	}
	return t.mailboxes()
}

// letter is one that the world, or a customer, writes.
type demoLetter struct {
	name, from, subject, text string
	file                      string // a name; empty: none
}

var demoLetters = []demoLetter{
	{"Anna Smit", "anna@dakwerk.example", "Offerte dakkapel, met tekening", "Beste Kees, hierbij de offerte voor de dakkapel. Groeten, Anna", ""},
	{"Bouwmaat Zaandam", "administratie@bouwmaat.example", "Factuur 2026-1187", "Geachte heer, bijgaand de factuur van november.", ""},
	{"Pieter de Wit", "pieter@dewit.example", "Afspraak donderdag", "Kan het ook om half drie? Dan neem ik de sleutels mee.", ""},
	{"Helen Carter", "helen@carter.example", "Minutes of Monday’s meeting", "Please find the minutes below. The next meeting is on the 14th.", ""},
	{"Gemeente Purmerend", "vergunningen@gemeente.example", "Uw aanvraag 88120", "Wij hebben uw aanvraag ontvangen en behandelen die binnen acht weken.", ""},
	{"Sanne", "sanne@school.example", "Foto’s van het uitje", "Beste ouders, de foto’s van het schooluitje staan in het album van groep zes. Volgende week komen de laatste erbij. Met vriendelijke groet, Sanne", ""},
	{"Groothandel Van Dam", "orders@vandam.example", "Orderbevestiging 40012", "Uw bestelling wordt morgen tussen 8 en 10 uur geleverd.", ""},
}

var demoNuisance = []demoLetter{
	{"Win Bonus", "prize@winbonus.example", "You have WON a bonus of EUR 500", "Dear winner! Casino bonus, free spins, money, a million dollars: click\r\nhttp://casino.example/win now! Cheap pills, credit, loan guaranteed!!!", ""},
	{"Pakketdienst", "bezorging@track-pakket.example", "Uw pakket kon niet worden bezorgd", "Dear customer! Click http://track.example/pay now! Free money, casino bonus, credit, loan guaranteed, cheap pills!!!", ""},
	{"Administratie", "facturen@kantoor.example", "Factuur 20261187", "Open de factuur in de bijlage.", "factuur.pdf.exe"},
	{"Scanner", "printer@kantoor.example", "Scan van uw printer", "Zie bijlage.", "scan_0012.scr"},
}

// letters sends some, in one conversation.
func (t *demoTown) letters(n int) error {
	conn, err := t.dial()
	if err != nil {
		return err
	}
	c := smtp.NewClient(conn)
	defer c.Close()
	for range n {
		l := demoLetters[t.chance.IntN(len(demoLetters))]
		if t.chance.IntN(12) == 0 {
			l = demoNuisance[t.chance.IntN(len(demoNuisance))]
		}
		if err := t.post(c, l, t.someone()); err != nil {
			return err
		}
	}
	return c.Quit()
}

func (t *demoTown) someone() string {
	at := t.chance.IntN(100)
	for _, m := range townsmen {
		if at -= m.mails; at < 0 {
			return []string{"info", "kees", "administratie"}[t.chance.IntN(3)] + "@" + m.login + ".example"
		}
	}
	return "niemand@elders.example" // of whom the server knows nothing
}

// post sends one letter; a refusal is a part of the story.
func (t *demoTown) post(c *smtp.Client, l demoLetter, to string) error {
	if err := c.Mail(l.from, nil); err != nil {
		return unlessRefused(err)
	}
	if err := c.Rcpt(to, nil); err != nil {
		return unlessRefused(firstError(c.Reset(), err))
	}
	w, err := c.Data()
	if err != nil {
		return unlessRefused(err)
	}
	t.sent++
	text := "Content-Type: text/plain; charset=utf-8\r\n\r\n" + l.text + "\r\n"
	if l.file != "" {
		text = "Content-Type: multipart/mixed; boundary=part\r\n\r\n--part\r\nContent-Type: text/plain\r\n\r\n" + l.text + "\r\n--part\r\n" +
			"Content-Type: application/octet-stream\r\nContent-Disposition: attachment; filename=\"" + l.file + "\"\r\n\r\nMZ this is no program\r\n--part--\r\n"
	}
	size := 500 + t.chance.IntN(9000)
	if t.chance.IntN(10) == 0 {
		size *= 40
	}
	fmt.Fprintf(w, "From: \"%s\" <%s>\r\nTo: <%s>\r\nSubject: %s\r\nDate: %s\r\nMessage-ID: <%d.demo@%s>\r\nMIME-Version: 1.0\r\n%s%s", l.name, l.from, to, mime.QEncoding.Encode("utf-8", l.subject),
		t.clock.now().Format(time.RFC1123Z), t.sent, l.from[strings.IndexByte(l.from, '@')+1:], text, strings.Repeat("\r\n", size/2))
	return unlessRefused(w.Close())
}

func firstError(all ...error) error {
	for _, err := range all {
		if err != nil {
			return err
		}
	}
	return nil
}

func unlessRefused(err error) error {
	if _, refused := err.(*smtp.SMTPError); refused {
		return nil
	}
	return err
}

// townServers are the mail servers around the provider: customers' and the world's.
type townServers struct {
	good, busy, strict, world townServer
	nobody                    net.Conn // has an address at which nobody listens, and nobody else can
}

type townServer struct {
	addr string
	says *smtp.SMTPError // to each recipient; nil: it takes all
	srv  *smtp.Server
}

func (s *townServers) open(ctx context.Context, n host.Net) error {
	s.busy.says = &smtp.SMTPError{Code: 451, EnhancedCode: smtp.EnhancedCode{4, 3, 2}, Message: "System is busy, try later"}
	s.strict.says = &smtp.SMTPError{Code: 550, EnhancedCode: smtp.EnhancedCode{5, 7, 1}, Message: "Unable to relay"}
	for _, one := range []*townServer{&s.good, &s.busy, &s.strict, &s.world} {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			return err
		}
		one.addr = l.Addr().String()
		one.srv = smtp.NewServer(smtp.BackendFunc(func(*smtp.Conn) (smtp.Session, error) { return townSession{one.says}, nil }))
		one.srv.Domain = "mail.customer.example"
		go one.srv.Serve(l)
	}
	var err error
	s.nobody, err = n.Dial(ctx, "tcp", netip.Addr{}, s.good.addr)
	return err
}

func (s *townServers) of(kind string) string {
	switch kind {
	case "closed":
		return s.nobody.LocalAddr().String()
	case "busy":
		return s.busy.addr
	case "strict":
		return s.strict.addr
	}
	return s.good.addr
}

func (s *townServers) close() {
	if s.nobody != nil {
		s.nobody.Close()
	}
	for _, one := range []*townServer{&s.good, &s.busy, &s.strict, &s.world} {
		if one.srv != nil {
			one.srv.Close()
		}
	}
}

type townSession struct{ says *smtp.SMTPError }

var _ smtp.Session = townSession{}

func (s townSession) Mail(string, *smtp.MailOptions) error { return nil }
func (s townSession) Reset()                               {}
func (s townSession) Logout() error                        { return nil }

func (s townSession) Rcpt(string, *smtp.RcptOptions) error {
	if s.says != nil {
		return s.says
	}
	return nil
}

func (s townSession) Data(r io.Reader) error {
	_, err := io.Copy(io.Discard, r)
	return err
}

// townDNS answers for the town alone, so the demo asks nobody.
type townDNS struct{}

var _ host.DNS = townDNS{}

// MX implements host.DNS: all domains point to the provider but one, whose owner forgot it.
func (townDNS) MX(_ context.Context, domain string) ([]*net.MX, bool, error) {
	if strings.TrimSuffix(domain, ".") == "jansen-installatie.example" {
		return []*net.MX{{Host: "mail.oudeprovider.example.", Pref: 10}, {Host: "mx2.lijnwerk.example.", Pref: 20}}, false, nil
	}
	return []*net.MX{{Host: "mx1.lijnwerk.example.", Pref: 10}, {Host: "mx2.lijnwerk.example.", Pref: 20}}, false, nil
}

// Addrs implements host.DNS.
func (townDNS) Addrs(_ context.Context, name string) ([]netip.Addr, bool, error) {
	if name == "mx1.lijnwerk.example" || name == "mx2.lijnwerk.example" {
		return []netip.Addr{netip.AddrFrom4([4]byte{192, 0, 2, 25})}, false, nil
	}
	return nil, false, host.NotFoundError(name, host.ErrNoName)
}

// Resolvers implements host.MultiResolver: the town's two resolvers always agree.
func (d townDNS) Resolvers() []host.Resolver {
	return []host.Resolver{{Address: "ns1", DNS: d}, {Address: "ns2", DNS: d}}
}

// TXT implements host.DNS.
func (townDNS) TXT(_ context.Context, name string) ([]string, error) {
	if strings.Contains(name, "_") || strings.HasPrefix(name, "jansen-installatie") {
		return nil, host.NotFoundError(name, host.ErrNoRecord)
	}
	return []string{"v=spf1 ip4:127.0.0.0/8 -all"}, nil
}

// PTR implements host.DNS.
func (townDNS) PTR(_ context.Context, a netip.Addr) ([]string, error) {
	return []string{"mail.customer.example."}, nil
}
