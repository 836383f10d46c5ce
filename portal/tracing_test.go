package portal_test

import (
	"net/http"
	"net/textproto"
	"net/url"
	"strings"
	"testing"
	"time"

	"bsmtpd/spool/history"
)

// sendMail sends a message to the MX listener, and returns the code and text of the reply to its end.
func (fx *nodeFixture) sendMail(to, message string) (code int, text string) {
	fx.t.Helper()
	c, err := textproto.Dial("tcp", fx.node.ListenAddrs()["smtpd.listen"][0])
	fx.must(nil, err)
	defer c.Close()
	for _, line := range []string{"EHLO world.example", "MAIL FROM:<anna@world.example>", "RCPT TO:<" + to + ">", "DATA", message + "\r\n."} {
		if code, text, _ = c.ReadResponse(0); code/100 != 2 && code != 354 {
			fx.t.Fatalf("before %q: %d %s", line, code, text)
		}
		fx.must(nil, c.PrintfLine("%s", line))
	}
	code, text, _ = c.ReadResponse(0)
	return code, text
}

const tracedMessage = "From: Billing <=sum&co@shop.example>\r\n" +
	"Message-ID: <Abc123@world.example>\r\nSubject: =?utf-8?q?Caf=C3=A9_<b>menu</b>?=\r\n\r\nhello"

func TestMailIsTracedByItsMessageID(t *testing.T) {
	fx := startNode(t, map[string]string{"smtpd.max_message": "64KiB"})
	jansen := fx.newBrowser().logIn("jansen", fx.addCustomer("jansen"))
	piet := fx.newBrowser().logIn("piet", fx.addCustomer("piet"))
	helpdesk := fx.newBrowser().logIn("daan", fx.addUser("daan", "helpdesk"))
	_, reply := fx.sendMail("info@jansen.example", tracedMessage)
	id := reply[strings.LastIndexByte(reply, ' ')+1:]

	var stored strings.Builder
	fx.must(nil, fx.admin.Body(t.Context(), &stored, id, true))
	if !strings.Contains(stored.String(), " with ESMTP id "+id+"\r\n\tfor <info@jansen.example>;") {
		t.Errorf("the Received header lacks the queue ID %s: %s", id, stored.String())
	}
	if log := fx.log.String(); !strings.Contains(log, "message_id=<Abc123@world.example>") {
		t.Errorf("the log lacks the Message-ID: %s", log)
	}
	for _, q := range []string{"<Abc123@world.example>", "abc123@world.example", "Message-ID: <Abc123@world.example>"} {
		q = url.QueryEscape(q)
		helpdesk.get("/find?q="+q).wantPage("/messages/"+id, "Abc123@world.example")
		helpdesk.get("/history?message_id="+q).wantPage("/history", "anna@world.example")
		jansen.get("/my/history?q="+q).wantPage("/my/history", "anna@world.example")
		piet.get("/my/history?q="+q).wantPage("/my/history", "No matching messages")
		piet.get("/my/history?message_id="+q).wantPage("/my/history", "No matching messages")
	}

	// Subjects and From addresses are not recorded by default.
	onlyID := history.Headers{MessageID: "<Abc123@world.example>"}
	queueID, err := history.ParseAttemptID(id)
	fx.must(nil, err)
	if entries, err := fx.node.Cluster().History().Lookup(queueID, ""); err != nil || len(entries) != 1 || entries[0].Headers != onlyID {
		t.Errorf("%+v, %v", entries, err)
	}
	helpdesk.get("/history?subject=menu").wantPage("/history", "history.subjects")
	helpdesk.get("/history?from=invoices@shop.example").wantPage("/history", "The From header is not recorded")
	jansen.get("/my/history?q=invoices@shop.example").wantPage("/my/history", "We do not record the From address")

	// A message that is rejected after DATA can be traced too. Rejections reach the history with a delay.
	if code, text := fx.sendMail("info@jansen.example", "Message-ID: <large@world.example>\r\n\r\n"+strings.Repeat("0123456789\r\n", 6000)); code != 552 {
		t.Fatalf("%d %s", code, text)
	}
	for end := time.Now().Add(time.Minute); ; time.Sleep(10 * time.Millisecond) {
		found, err := fx.admin.Find(t.Context(), "large@world.example")
		if err == nil && len(found.Hits) == 1 && found.Hits[0].State == "refused" {
			break
		}
		if time.Now().After(end) {
			t.Fatalf("%+v, %v", found, err)
		}
	}
	jansen.get("/my/").wantPage("/my/", "Filter results", "Clean1 Tagged0 Quarantined0 Rejected1")
	piet.get("/my/").wantPage("/my/", "No incoming mail")
	helpdesk.get("/").wantPage("/", "Clean1 Tagged0 Quarantined0 Rejected1")
}

func TestHistorySubjectsAreOnlyForThoseWhoMayReadMail(t *testing.T) {
	fx := startNode(t, map[string]string{"history.subjects": "true"})
	jansen := fx.newBrowser().logIn("jansen", fx.addCustomer("jansen"))
	piet := fx.newBrowser().logIn("piet", fx.addCustomer("piet"))
	operator := fx.newBrowser().logIn("marloes", fx.addUser("marloes", "operator"))
	helpdesk := fx.newBrowser().logIn("daan", fx.addUser("daan", "helpdesk"))
	partner := fx.newBrowser().logIn("acme", fx.addUser("acme", "partner"))
	fx.must(nil, fx.admin.SetPartner(t.Context(), "jansen", "acme"))
	_, reply := fx.sendMail("info@jansen.example", tracedMessage)
	id := reply[strings.LastIndexByte(reply, ' ')+1:]

	const from = "From header: =sum&amp;co@shop.example"
	jansen.get("/my/history?q=@shop.example").wantPage("/my/history", "anna@world.example", from)
	jansen.get("/my/history/"+id).wantPage("/my/history/"+id, from)
	operator.get("/find?q=info@jansen.example").wantPage("/find", from)
	helpdesk.get("/history?from="+url.QueryEscape("=sum&co@shop.example")).wantPage("/history", from)
	helpdesk.get("/history?from=@shop.example").wantPage("/history", "only a complete address")
	if _, csv := operator.fetch("/history?format=csv"); !strings.Contains(csv, ",jansen,inbound,'=sum&co@shop.example") {
		t.Errorf("the export is %q", csv)
	}

	const escaped = "Café &lt;b&gt;menu&lt;/b&gt;"
	jansen.get("/my/history?subject=CAF%C3%89").wantPage("/my/history", escaped)
	operator.get("/history?subject=menu").wantPage("/history", escaped)
	operator.get("/history?subject=invoice").wantPage("/history", "No matching messages")
	piet.get("/my/history?subject=menu").wantPage("/my/history", "No matching messages")
	for base, b := range map[string]*browser{"": helpdesk, "/as/jansen": partner} {
		if b.get(base+"/history").wantPage(base+"/history", "anna@world.example"); strings.Contains(b.body, "Café") || strings.Contains(b.body, `name="subject"`) {
			t.Errorf("%s shows subjects", b.url)
		}
		if strings.Contains(b.body, "shop.example") {
			t.Errorf("%s shows From", b.url)
		}
		if b.get(base + "/history?subject=menu"); b.code != http.StatusForbidden {
			t.Errorf("%s: status %d", b.url, b.code)
		}
	}
	if helpdesk.get("/quarantine?subject=menu"); helpdesk.code != http.StatusForbidden {
		t.Errorf("%s: status %d", helpdesk.url, helpdesk.code)
	}
	operator.get("/quarantine?since=24-12").wantPage("/quarantine", "year-month-day")
	if strings.Contains(fx.log.String(), "Café") {
		t.Error("the subject is in the log")
	}
}
