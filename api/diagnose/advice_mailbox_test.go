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

func TestAdviceListsReachableMailboxPorts(t *testing.T) {
	tcpAddr := func(ip string, port int) net.Addr { return &net.TCPAddr{IP: net.ParseIP(ip), Port: port} }
	ports := mailboxPorts{host: "mail.provider.example", pop3: formatPorts(nil, []net.Addr{tcpAddr("127.0.0.1", 2110)}, true),
		imap: formatPorts([]net.Addr{tcpAddr("::", 993), tcpAddr("192.0.2.1", 993)}, []net.Addr{tcpAddr("192.0.2.1", 143)}, true)}
	for _, catalog := range []string{adviceEN, adviceNL} {
		a := adviceBuilder{catalog: i18n.Parse(catalog), mailboxOnly: true, ports: ports, out: wire.SetupGuide{Account: "jansen"}}
		a.write(&directory.Account{Login: "jansen"}, nil, "", "")
		text := fmt.Sprint(a.out.Sections)
		for part, want := range map[string]bool{"mail.provider.example": true, " jansen ": true, ": 993 (SSL/TLS), 143 (STARTTLS).": true, "2110": false} {
			if strings.Contains(text, part) != want {
				t.Errorf("%q in %s", part, text)
			}
		}
	}
	if got := formatPorts(nil, []net.Addr{tcpAddr("192.0.2.1", 143)}, false); fmt.Sprint(got) != "[143]" {
		t.Errorf("ports without a certificate = %q", got)
	}
}
