package diagnose

import (
	"fmt"
	"net"
	"strings"
	"testing"

	"bsmtpd/account/directory"
	"bsmtpd/api/wire"
	"bsmtpd/internal/i18n"
)

func TestWhoCollectsIsToldThePortsThatHeCanReach(t *testing.T) {
	at := func(ip string, port int) net.Addr { return &net.TCPAddr{IP: net.ParseIP(ip), Port: port} }
	open := doors{host: "mail.provider.example", pop3: portsOf(nil, []net.Addr{at("127.0.0.1", 2110)}, true),
		imap: portsOf([]net.Addr{at("::", 993), at("192.0.2.1", 993)}, []net.Addr{at("192.0.2.1", 143)}, true)}
	for _, book := range []string{adviceEN, adviceNL} {
		a := advising{texts: i18n.Parse(book), boxOnly: true, doors: open, out: wire.Advice{Account: "jansen"}}
		a.write(&directory.Account{Login: "jansen"}, nil, "", "")
		text := fmt.Sprint(a.out.Sections)
		for part, want := range map[string]bool{"mail.provider.example": true, " jansen ": true, ": 993 (SSL/TLS), 143 (STARTTLS).": true, "2110": false} {
			if strings.Contains(text, part) != want {
				t.Errorf("%q in %s", part, text)
			}
		}
	}
	if got := portsOf(nil, []net.Addr{at("192.0.2.1", 143)}, false); fmt.Sprint(got) != "[143]" {
		t.Errorf("without a certificate he is told %q", got)
	}
}
