package autoconfig

import (
	"encoding/xml"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
)

type domainKinds map[mail.Domain]directory.DomainKind

func (d domainKinds) DomainFor(name mail.Domain) (*directory.Domain, error) {
	if kind, ok := d[name]; ok {
		return &directory.Domain{Name: name, Login: "secret-login", Kind: kind}, nil
	} else if name == "broken.example" {
		return nil, errors.New("damaged record")
	}
	return nil, nil
}

// Lookup gives anna a user mailbox, and office a route of its own, in every domain.
func (d domainKinds) Lookup(a mail.Address) (dest directory.Destination, err error) {
	dest.Domain, err = d.DomainFor(a.Domain())
	switch a.Local() {
	case "anna":
		dest.User = &directory.Account{}
	case "office":
		dest.Route = &directory.AddressRoute{}
	}
	return dest, err
}

func testSettings() Settings {
	return Settings{Provider: "Lijn & <werk>", WebHost: "portal.isp.example", HTTPS: true,
		IMAP: []Server{{"mail.isp.example", 993, true}, {"mail.isp.example", 143, false}},
		POP3: []Server{{"mail.isp.example", 995, true}}, SMTP: []Server{{"relay.isp.example", 587, false}}}
}

// request returns the status, the Location header and the body of the response, without indentation.
func request(s Settings, method, url, body string) string {
	h := &Handler{Settings: func() Settings { return s }, ProviderDomains: []mail.Domain{"isp.example"},
		Directory: domainKinds{"box.example": directory.KindMailbox, "xn--caf-dma.example": directory.KindMailbox, "exchange.example": directory.KindPush}}
	w := httptest.NewRecorder()
	h.Wrap(http.RedirectHandler("/login", http.StatusSeeOther)).ServeHTTP(w, httptest.NewRequest(method, url, strings.NewReader(body)))
	return fmt.Sprint(w.Code, " ", w.Header().Get("Location"), strings.NewReplacer("\n", "", "  ", "").Replace(w.Body.String()))
}

func outlookRequest(address, schema string) string {
	return `<?xml version="1.0" encoding="utf-8"?><Autodiscover xmlns="http://schemas.microsoft.com/exchange/autodiscover/outlook/requestschema/2006"><Request>` +
		`<EMailAddress>` + address + `</EMailAddress><AcceptableResponseSchema>http://schemas.microsoft.com/exchange/autodiscover/` + schema +
		`/responseschema/2006a</AcceptableResponseSchema></Request></Autodiscover>`
}

const (
	configURL       = "http://any.example/mail/config-v1.1.xml?emailaddress="
	autodiscoverURL = "http://any.example/Autodiscover/Autodiscover.xml"
)

func TestRequests(t *testing.T) {
	for _, c := range []struct{ method, url, body, want string }{
		{"GET", configURL + "jan@isp.example", "", `<incomingServer type="imap"><hostname>mail.isp.example</hostname><port>993</port><socketType>SSL</socketType>` +
			`<authentication>password-cleartext</authentication><username>jan@isp.example</username></incomingServer><incomingServer type="imap">`},
		{"GET", configURL + "jan@isp.example", "", `<outgoingServer type="smtp"><hostname>relay.isp.example</hostname><port>587</port><socketType>STARTTLS<`},
		{"GET", configURL + "jan@isp.example", "", "<displayName>Lijn &amp; &lt;werk&gt;<"},
		{"GET", configURL + "r%26d+tag@BOX.example", "", "<domain>box.example</domain>"},
		{"GET", configURL + "r%26d+tag@box.example", "", "<username>r&amp;d+tag@box.example<"},
		{"GET", configURL + "jan@caf%C3%A9.example", "", "<username>jan@xn--caf-dma.example<"},
		{"GET", configURL + "anna@exchange.example", "", "<username>anna@exchange.example<"},
		{"POST", autodiscoverURL, outlookRequest("anna@exchange.example", "outlook"), "<LoginName>anna@exchange.example<"},
		{"GET", configURL + "office@box.example", "", "404 "},
		{"GET", configURL + "jan", "", "400 "},
		{"GET", configURL + "jan@broken.example", "", "503 "},
		{"GET", "http://Autoconfig.box.example:80/mail/config-v1.1.xml", "", "<username>%EMAILADDRESS%<"},
		{"GET", "http://box.example/.well-known/autoconfig/mail/config-v1.1.xml", "", "<domain>box.example<"},
		{"GET", "http://portal.isp.example/mail/config-v1.1.xml", "", "<domain>isp.example<"},
		{"GET", "http://autoconfig.exchange.example/mail/config-v1.1.xml", "", "404 "},
		{"GET", "http://autoconfig.isp.example/mail/config-v1.1.xml?emailaddress=jan@exchange.example", "", "404 "},
		{"POST", autodiscoverURL, outlookRequest("jan@box.example", "outlook"), `responseschema/2006a"><Account><AccountType>email</AccountType><Action>settings</Action>` +
			`<Protocol><Type>IMAP</Type><Server>mail.isp.example</Server><Port>993</Port><DomainRequired>off</DomainRequired><LoginName>jan@box.example</LoginName>` +
			`<SPA>off</SPA><SSL>on</SSL><Encryption>SSL</Encryption><AuthRequired>on</AuthRequired></Protocol><Protocol><Type>POP3<`},
		{"POST", autodiscoverURL, "\ufeff<a:Request><a:EmailAddress> jan@isp.example </a:EmailAddress>", "<Encryption>TLS<"},
		{"POST", autodiscoverURL, outlookRequest("jan@box.example", "mobilesync"), "404 "},
		{"POST", autodiscoverURL, strings.Repeat(" ", maxRequestBytes) + outlookRequest("jan@box.example", "outlook"), "400 "},
		{"GET", autodiscoverURL, "", "405 "},
		{"GET", "http://autodiscover.box.example" + autodiscoverPath, "", "302 https://portal.isp.example" + autodiscoverPath},
		{"GET", "http://any.example/autodiscover/autodiscover.json/v1.0/jan@box.example", "", "404 "},
		{"GET", "http://any.example/mail/1", "", "303 /login"},
	} {
		if got := request(testSettings(), c.method, c.url, c.body); !strings.Contains(got, c.want) {
			t.Errorf("%s %s %.50q:\n%s\nwant %s", c.method, c.url, c.body, got, c.want)
		}
	}
	if got := request(Settings{SMTP: testSettings().SMTP}, "GET", configURL+"jan@isp.example", ""); !strings.HasPrefix(got, "404 ") {
		t.Errorf("without IMAP and POP3: %s", got)
	}
}

func TestDomainWithItsOwnServerLooksUnknown(t *testing.T) {
	ask := func(address string) string {
		return request(testSettings(), "GET", configURL+address, "") + request(testSettings(), "POST", autodiscoverURL, outlookRequest(address, "outlook"))
	}
	if pushed, unknown := ask("jan@exchange.example"), ask("jan@unknown.example"); pushed != unknown || strings.Count(pushed, "404 ") != 2 {
		t.Errorf("pushed domain: %s\nunknown domain: %s", pushed, unknown)
	}
}

func TestServers(t *testing.T) {
	for want, l := range map[string]Listeners{
		"[]": {Listen: []string{"127.0.0.1:2143", "localhost:2144", ":0"}},
		"[{mx 465 true} {mx 587 false} {mx 2525 false} {mx 25 false}]": {Listen: []string{":25", ":2525", "192.0.2.1:587", "[::]:587"}, ListenTLS: []string{"127.0.0.1:465"}},
		"[{a 993 true} {a 9993 true} {b 143 false}]":                   {Public: []string{"B.:143", "a:993", "a:9993"}, Listen: []string{":1143"}, ListenTLS: []string{":9993"}},
	} {
		if got := fmt.Sprint(l.Servers("mx")); got != want {
			t.Errorf("%+v: %s, want %s", l, got, want)
		}
	}
}

func TestRecords(t *testing.T) {
	zone := func(s Settings) (text string) {
		for _, r := range s.Records("box.example") {
			text += r.ZoneEntry()
		}
		return text
	}
	want := `autoconfig.box.example. IN CNAME portal.isp.example.
_autodiscover._tcp.box.example. IN SRV 0 1 443 portal.isp.example.
_imaps._tcp.box.example. IN SRV 0 1 993 mail.isp.example.
_imap._tcp.box.example. IN SRV 1 1 143 mail.isp.example.
_pop3s._tcp.box.example. IN SRV 2 1 995 mail.isp.example.
_submission._tcp.box.example. IN SRV 0 1 587 relay.isp.example.
`
	if got := zone(testSettings()); got != want {
		t.Errorf("got:\n%swant:\n%s", got, want)
	}
	if got := zone(Settings{WebHost: "autoconfig.box.example", IMAP: []Server{{"192.0.2.1", 993, true}}}); got != "" {
		t.Errorf("a record points to itself or to an IP address:\n%s", got)
	}
}

// FuzzAutodiscover checks that a request cannot add elements to the response.
func FuzzAutodiscover(f *testing.F) {
	f.Add(outlookRequest(`"&lt;/LoginName&gt;"@box.example`, "outlook"))
	f.Add(outlookRequest("jan@box.example", "outlook"))
	f.Fuzz(func(t *testing.T, body string) {
		if document, ok := strings.CutPrefix(request(testSettings(), "POST", autodiscoverURL, body), "200 "); ok {
			var parsed autodiscoverResponse
			if err := xml.Unmarshal([]byte(document), &parsed); err != nil || len(parsed.Response.Protocols) != 3 {
				t.Fatalf("%v: %s", err, document)
			}
		}
	})
}
