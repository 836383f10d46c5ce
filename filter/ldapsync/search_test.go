package ldapsync

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/go-ldap/ldap/v3"

	"bsmtpd/account/directory"
	"bsmtpd/filter/ldapsync/sources"
)

// element encodes a BER element with a four-byte length, as Active Directory does.
func element(tag byte, content ...string) string {
	all := strings.Join(content, "")
	return string(binary.BigEndian.AppendUint32([]byte{tag, 0x84}, uint32(len(all)))) + all
}

func octets(s string) string { return element(0x04, s) }

func entry(attribute string, values ...string) string {
	var set strings.Builder
	for _, v := range values {
		set.WriteString(octets(v))
	}
	return element(0x64, octets("cn=x"), element(0x30, element(0x30, octets(attribute), element(0x31, set.String()))))
}

func result(tag, code byte, text string) string {
	return element(tag, element(0x0a, string([]byte{code})), octets(""), octets(text))
}

func done(code byte) string { return result(0x65, code, "") }

func pageDone(cookie string) string { return done(0) + pagingControl(octets(cookie)) }

func pagingControl(afterSize string) string {
	return element(0xa0, element(0x30, octets(ldap.ControlTypePaging), octets(element(0x30, element(0x02, "\x00"), afterSize))))
}

// reference returns a continuation reference to a partition below dc=example.
func reference(rdn string) string {
	return element(0x73, octets("ldap://other.example/"+rdn+",DC=example"))
}

// serveLDAP answers each request with the operations that respond returns. An empty operation closes the connection.
func serveLDAP(conn net.Conn, respond func(request string) []string) {
	defer conn.Close()
	for {
		request, err := (&limitedConn{Conn: conn}).readMessage()
		if err != nil {
			return
		}
		fields, _, _ := cutElement(request)
		id, operation, _ := cutElement(fields)
		for _, op := range respond(string(operation)) {
			if op == "" {
				return
			}
			if _, err := conn.Write([]byte(element(0x30, element(0x02, string(id)), op))); err != nil {
				return
			}
		}
	}
}

// fetchFrom searches a server that sends the responses in order, and then repeats the last one.
func fetchFrom(t *testing.T, responses ...[]string) (locals []string, err error) {
	synctest.Test(t, func(t *testing.T) {
		client, server := net.Pipe()
		go serveLDAP(server, func(string) []string {
			next := responses[0]
			responses = responses[min(1, len(responses)-1):]
			return next
		})
		ctx, cancel := context.WithTimeout(t.Context(), sources.SyncTimeout)
		defer cancel()
		locals, err = fetch(ctx, client, sources.Settings{BaseDN: "dc=example"}, &directory.Domain{Name: "a.example"})
	})
	return locals, err
}

func TestPagesAndRangesAreReadToTheEnd(t *testing.T) {
	got, err := fetchFrom(t,
		[]string{entry("proxyAddresses;range=0-1", "SMTP:a@a.example", "smtp:b@a.example"), reference("DC=DomainDnsZones"), reference("DC=ForestDnsZones"), reference("CN=Configuration"), pageDone("more")},
		[]string{entry("proxyAddresses;range=2-2", "smtp:c@a.example"), done(0)},
		[]string{entry("proxyAddresses;Range=3-*", "smtp:d@a.example"), done(0)},
		[]string{pageDone("an empty page is not the last")},
		[]string{entry("mail", "e@a.example"), pageDone("")})
	if strings.Join(got, " ") != "a b c d e" || err != nil {
		t.Errorf("%q, %v", got, err)
	}
}

func TestAnIncompleteResultIsAnError(t *testing.T) {
	one, nested := entry("mail", "a@a.example"), ""
	for range maxDepth {
		nested = element(0x30, nested)
	}
	var long []string
	for i := range maxListBytes/60 + 1 {
		long = append(long, fmt.Sprintf("%060d@a.example", i))
	}
	var longEntries []string
	for values := range slices.Chunk(long, 1000) {
		longEntries = append(longEntries, entry("mail", values...))
	}
	for name, c := range map[string]struct {
		want      sources.Problem
		responses [][]string
	}{
		"size limit":        {sources.Truncated, [][]string{{one, done(ldap.LDAPResultSizeLimitExceeded)}}},
		"paging stops":      {sources.Truncated, [][]string{{one, pageDone("more")}, {one, done(0)}}},
		"range repeats":     {sources.Truncated, [][]string{{entry("mail;range=0-0", "a@a.example"), done(0)}}},
		"referral":          {sources.BadSearch, [][]string{{one, done(ldap.LDAPResultReferral)}}},
		"connection closes": {sources.Unreachable, [][]string{{one, pageDone("more")}, {one, ""}}},
		"server stalls":     {sources.Unreachable, [][]string{{one}}},
		"deep nesting":      {sources.Unreachable, [][]string{{one, nested, done(0)}}},
		"malformed control": {sources.BadSearch, [][]string{{one, done(0) + element(0xa0, element(0x30, octets(ldap.ControlTypePaging), octets("\x30\x00")))}}},
		"other domain":      {sources.Empty, [][]string{{entry("mail", "a@b.example"), done(0)}}},
		"catch-all":         {sources.CatchAll, [][]string{{one, entry("mailAlias", "@a.example"), done(0)}}},
		"huge message":      {sources.TooLarge, [][]string{{entry("mail", strings.Repeat("a", maxMessageBytes)), done(0)}}},
		"many elements":     {sources.TooLarge, [][]string{{one, element(0x64, strings.Repeat("\x04\x00", maxResponseElements)), done(0)}}},
		"child domain":      {sources.BadSearch, [][]string{{one, reference("DC=child"), done(0)}}},
		"nested control":    {sources.Unreachable, [][]string{{one, done(0) + pagingControl(octets("")+element(0x30, nested))}}},
		"huge control":      {sources.TooLarge, [][]string{{one, done(0) + pagingControl(strings.Repeat("\x04\x00", maxResponseElements))}}},
		"long addresses":    {sources.TooLarge, [][]string{append(longEntries, done(0))}},
		"only local parts":  {sources.Empty, [][]string{{entry("mail", "none", "a@b.example"), done(0)}}},
		"endless pages":     {sources.TooLarge, [][]string{{pageDone("more")}}},
	} {
		if got, err := fetchFrom(t, c.responses...); err == nil || got != nil || problemOf(err) != c.want {
			t.Errorf("%s: %d addresses, %v; want the problem %s", name, len(got), err, c.want)
		}
	}
}

func TestAttributeValuesBecomeLocalParts(t *testing.T) {
	values := []string{"SMTP:Anna.Smit@BÜCHER.example", " smtp: bob@xn--bcher-kva.example ", `"o neil"@bücher.example`, "shop+nl@bücher.example",
		"sip:phone@bücher.example", "X500:/o=Org/cn=x@bücher.example", "other@else.example", "near@xxn--bcher-kva.example", "sub@eu.bücher.example", "bare", "a b@@", ""}
	for _, c := range []struct {
		subdomains, localParts bool
		want                   string
	}{{false, false, "anna.smit,bare,bob,o neil,shop+nl"}, {true, true, "anna.smit,bare,bob,o neil,shop+nl,sub"}} {
		col := collector{domain: &directory.Domain{Name: "xn--bcher-kva.example", Subdomains: c.subdomains}, localParts: c.localParts, found: map[string]bool{}}
		for _, v := range values {
			if err := col.add(v); err != nil {
				t.Fatal(err)
			}
		}
		if got := strings.Join(slices.Sorted(maps.Keys(col.found)), ","); got != c.want {
			t.Errorf("%+v: %s", c, got)
		}
	}
}

type readerConn struct {
	net.Conn
	data *bytes.Reader
}

func (c readerConn) Read(p []byte) (int, error) { return c.data.Read(p) }

func FuzzReadMessage(f *testing.F) {
	f.Add([]byte(startTLSRequest))
	f.Add([]byte(element(0x30, entry("mail", "a@a.example")) + "rest"))
	f.Add([]byte("\x30\x80\x00\x00"))
	f.Fuzz(func(t *testing.T, data []byte) {
		in := bytes.NewReader(data)
		message, err := (&limitedConn{Conn: readerConn{data: in}}).readMessage()
		if err != nil {
			return
		}
		if _, rest, ok := cutElement(message); !ok || len(rest) > 0 || !bytes.Equal(message, data[:len(data)-in.Len()]) {
			t.Errorf("%q is not the first element of %q", message, data)
		}
	})
}
