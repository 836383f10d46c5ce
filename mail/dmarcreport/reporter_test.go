package dmarcreport

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"regexp"
	"strings"
	"testing"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/mail/msgauth"
)

const shopRecord = "v=DMARC1; p=reject; rua=mailto:d@shop.example"

func TestDailyReportFollowsTheSchema(t *testing.T) {
	run(t, func(f *fixture) {
		f.publish("_dmarc.shop.example", "v=DMARC1; p=reject; sp=quarantine; adkim=s; fo=1; rua=mailto:d@shop.example")
		h := f.handling("news.shop.example", "shop.example")
		h.Report.DKIM = []msgauth.Signature{{Domain: "esp.example", Selector: "s1", Result: msgauth.Pass}, {Result: msgauth.PermError},
			{Domain: "esp.example", Selector: "<\x00>", Result: msgauth.PermError}}
		f.reporter.Record(h)
		f.reporter.Record(h)
		f.receive("silent.example")
		f.wantRecipients(f.wait(day - time.Second))
		sent := f.wait(sendJitter + time.Minute)
		f.wantRecipients(sent, "d@shop.example")
		id := f.reporter.Status("").Reports[0].ID
		if want := "Report Domain: shop.example Submitter: provider.example Report-ID: <" + id + "@provider.example>"; sent[0].subject != want {
			t.Errorf("subject %q, want %q", sent[0].subject, want)
		}
		if want := "provider.example!shop.example!946684800!946771199!" + id + ".xml.gz"; sent[0].filename != want {
			t.Errorf("file name %q, want %q", sent[0].filename, want)
		}
		want := `<?xml version="1.0" encoding="UTF-8"?><feedback><version>1.0</version>
			<report_metadata><org_name>provider.example</org_name><email>reports@provider.example</email>
			<report_id>` + id + `@provider.example</report_id><date_range><begin>946684800</begin><end>946771199</end></date_range></report_metadata>
			<policy_published><domain>shop.example</domain><adkim>s</adkim><aspf>r</aspf><p>reject</p><sp>quarantine</sp><pct>100</pct><fo>1</fo></policy_published>
			<record><row><source_ip>192.0.2.1</source_ip><count>2</count>
			<policy_evaluated><disposition>none</disposition><dkim>fail</dkim><spf>pass</spf></policy_evaluated></row>
			<identifiers><envelope_from>shop.example</envelope_from><header_from>news.shop.example</header_from></identifiers>
			<auth_results><dkim><domain>esp.example</domain><selector>s1</selector><result>pass</result></dkim>
			<dkim><domain>esp.example</domain><result>permerror</result></dkim>
			<spf><domain>shop.example</domain><scope>mfrom</scope><result>pass</result></spf></auth_results></record></feedback>`
		indent := regexp.MustCompile(`\n\s*`)
		if indent.ReplaceAllString(sent[0].xml, "") != indent.ReplaceAllString(want, "") {
			t.Errorf("got:\n%s\nwant:\n%s", sent[0].xml, want)
		}
		f.wantRecipients(f.wait(retention))
		if names, _ := f.fs.List("/dmarc"); len(names) > 0 || len(f.reporter.Status("").Reports) > 0 {
			t.Errorf("old reports are kept: %q", names)
		}
	})
}

func TestDispositionsAndOverrideReasons(t *testing.T) {
	const none, quarantine, reject = msgauth.PolicyNone, msgauth.PolicyQuarantine, msgauth.PolicyReject
	for _, c := range []struct {
		policy, kind string
		action       msgauth.DMARCPolicy
		want         string
	}{
		{"p=reject", "authentic", reject, "none"},
		{"p=none", "", none, "none"},
		{"p=none", "", reject, "reject local_policy"},
		{"p=quarantine", "", quarantine, "quarantine"},
		{"p=quarantine", "", none, "none local_policy"},
		{"p=reject", "", reject, "reject"},
		{"p=reject", "", quarantine, "quarantine local_policy"},
		{"p=reject", "list", quarantine, "quarantine mailing_list"},
		{"p=reject", "vouched", none, "none trusted_forwarder"},
		{"p=reject", "temperror", none, "none other"},
		{"p=quarantine; pct=0", "", none, "none sampled_out"},
		{"p=reject; pct=0", "", none, "none sampled_out local_policy"},
		{"p=reject; t=y", "", quarantine, "quarantine other"},

		// Quarantines by other checks stay hidden.
		{"p=none", "", quarantine, "none"},
		{"p=quarantine; pct=0", "", quarantine, "none sampled_out"},
		{"p=reject", "temperror", quarantine, "none other"},
		{"p=reject", "vouched", quarantine, "none trusted_forwarder"},
	} {
		run(t, func(f *fixture) {
			f.publish("_dmarc.shop.example", "v=DMARC1; rua=mailto:d@shop.example; "+c.policy)
			h := f.handling("shop.example", pick(c.kind == "authentic", "shop.example", ""))
			h.Action, h.MailingList, h.Report.DMARC.Vouched = c.action, c.kind == "list", c.kind == "vouched"
			if c.kind == "temperror" {
				h.Report.DMARC.Authors[0].Result = msgauth.TempError
			}
			f.reporter.Record(h)
			doc := f.decode(f.sendNow()[0])
			got := doc.Rows[0].Disposition
			for _, r := range doc.Rows[0].Reasons {
				got += " " + r.Type
			}
			if got != c.want || !strings.HasPrefix(c.policy, "p="+doc.Policy.P) {
				t.Errorf("%s, %s, %s: %q under p=%s, want %q", c.policy, c.kind, c.action, got, doc.Policy.P, c.want)
			}
		})
	}
}

func TestDestinations(t *testing.T) {
	for rua, want := range map[string][]mail.Address{
		"mailto:a@mail.shop.example, MAILTO:b%2Bc@Shop.Example?subject=x": {"a@mail.shop.example", "b+c@shop.example"},
		"mailto:a@shop.example,mailto:a@shop.example":                     {"a@shop.example"},
		"https://shop.example/r,a@shop.example,mailto:b@shop.example":     {"b@shop.example"},
		"mailto:a@shop.example!100,mailto:b@shop.example!10M":             {"b@shop.example"},
		"mailto:a@shop.example!99999999999t,mailto:b@shop.example!x":      {"a@shop.example"},
		"mailto:a@[192.0.2.1],mailto:a%25victim.example@shop.example":     nil,
		"mailto:a%0D%0ABcc:b@shop.example":                                nil,

		"mailto:1@shop.example,mailto:2@shop.example,mailto:3@shop.example,mailto:4@shop.example,mailto:5@shop.example": {
			"1@shop.example", "2@shop.example", "3@shop.example", "4@shop.example"},

		"mailto:a@victim.example,mailto:a@agreed.example": {"a@agreed.example"},
		"mailto:a@notshop.example":                        nil,
		"mailto:a@wildcard.example":                       nil,
		"mailto:a@override.example":                       {"b@override.example"},
		"mailto:a@redirect.example":                       nil,
	} {
		run(t, func(f *fixture) {
			const prefix = "shop.example._report._dmarc."
			f.publish("_dmarc.shop.example", "v=DMARC1; p=none; rua="+rua)
			f.publish(prefix+"agreed.example", "v=spf1 -all", "v=DMARC1")
			f.publish(prefix+"wildcard.example", "v=spf1 -all", "p=none; v=DMARC1")
			f.publish(prefix+"override.example", "v=DMARC1; rua=mailto:b@override.example")
			f.publish(prefix+"redirect.example", "v=DMARC1; rua=mailto:a@victim.example")
			f.receive("news.shop.example")
			f.wantRecipients(f.sendNow(), want...)
			if n := f.reporter.countPending(); n != 0 {
				t.Errorf("%s: %d reports are pending", rua, n)
			}
		})
	}
}

func TestTemporaryFailuresAreRetriedWithoutDuplicates(t *testing.T) {
	run(t, func(f *fixture) {
		f.publish("_dmarc.shop.example", shopRecord+",mailto:d@slow.example,mailto:full@shop.example,mailto:gone@shop.example")
		f.publish("shop.example._report._dmarc.slow.example", "!")
		f.refusals["full@shop.example"], f.refusals["gone@shop.example"] = errors.New("over quota"), mail.Fail(mail.NotFound, "no such mailbox")
		f.receive("shop.example")
		first := f.sendNow()
		f.wantRecipients(first, "d@shop.example")
		f.stop()
		f.start()
		f.publish("shop.example._report._dmarc.slow.example", "v=DMARC1;")
		f.wantRecipients(f.wait(retryDelay - time.Minute))
		second := f.wait(maxReportAge)
		f.wantRecipients(second, "d@slow.example")
		if first[0].xml != second[0].xml || first[0].filename != second[0].filename {
			t.Errorf("the retry differs:\n%+v\n%+v", first[0], second[0])
		}
		var states []string
		for _, d := range f.reporter.Status("shop.example").Reports[0].Destinations {
			states = append(states, d.State+":"+d.Reason)
		}
		if got, want := strings.Join(states, ", "), "queued:, queued:, expired:over quota, skipped:no such mailbox"; got != want {
			t.Errorf("states %q, want %q", got, want)
		}
	})
}

func TestCountsSurviveARestartAndACrash(t *testing.T) {
	run(t, func(f *fixture) {
		f.publish("_dmarc.shop.example", shopRecord)
		f.receive("shop.example")
		f.stop()
		f.start()
		f.receive("shop.example")
		f.wait(saveInterval)
		names, _ := f.fs.List("/dmarc")
		saved, err := host.ReadFile(f.fs, "/dmarc/"+names[0], maxFileBytes)
		first := f.wait(day + sendJitter)
		f.wantRecipients(first, "d@shop.example")
		if rows := f.decode(first[0]).Rows; len(rows) != 1 || rows[0].Count != 2 {
			t.Errorf("rows: %+v", rows)
		}

		f.stop() // restore the disk as a crash before the next save would leave it
		if err := errors.Join(err, host.WriteFile(f.fs, "/dmarc/"+names[0], saved), host.WriteFile(f.fs, "/dmarc/"+names[0]+".tmp", saved),
			host.WriteFile(f.fs, "/dmarc/damaged.json", []byte(`{"id":"damaged","reports":{"a.example":null}}`))); err != nil {
			t.Fatal(err)
		}
		f.start()
		if again := f.wait(time.Minute); len(again) != 1 || again[0] != first[0] {
			t.Errorf("after a crash: %+v, want an exact duplicate of %+v", again, first[0])
		}
	})
}

func TestRepeatedCrashesDoNotRepeatAReport(t *testing.T) {
	run(t, func(f *fixture) {
		f.publish("_dmarc.shop.example", shopRecord)
		f.receive("shop.example")
		f.stop()
		f.wait(day + sendJitter)
		names, _ := f.fs.List("/dmarc")
		var sent []sentReport
		for range 3 {
			f.start()
			sent = append(sent, f.wait(time.Minute)...)
			saved, err := host.ReadFile(f.fs, "/dmarc/"+names[0], maxFileBytes)
			f.stop() // undo the save at shutdown
			if err := errors.Join(err, host.WriteFile(f.fs, "/dmarc/"+names[0], saved)); err != nil {
				t.Fatal(err)
			}
		}
		f.wantRecipients(sent, "d@shop.example")
	})
}

func TestSendNowStartsANewPeriod(t *testing.T) {
	run(t, func(f *fixture) {
		f.publish("_dmarc.shop.example", shopRecord)
		f.wait(time.Hour)
		f.receive("shop.example")
		a := f.decode(f.sendNow()[0])
		f.receive("shop.example")
		b := f.decode(f.wait(day + sendJitter)[0])
		if a.Begin != 946684800 || a.End != a.Begin+3600 || b.Begin != a.End+1 || b.End != 946771199 || a.ID == b.ID || b.Rows[0].Count != 1 {
			t.Errorf("got %+v and %+v", a, b)
		}
	})
}

func TestReportsArePacedAndWaitForOtherMail(t *testing.T) {
	run(t, func(f *fixture) {
		for i := range batchReports + 3 {
			domain := fmt.Sprintf("shop%d.example", i)
			f.publish("_dmarc."+domain, "v=DMARC1; p=none; rua=mailto:d@"+domain)
			f.receive(domain)
		}
		f.update(func() { f.busy = errors.New("low disk space") })
		f.wantRecipients(f.wait(day + sendJitter))
		if got := f.reporter.Status("").Paused; got != "low disk space" {
			t.Errorf("paused: %q", got)
		}
		f.update(func() { f.busy = nil })
		if a, b := len(f.wait(sendInterval)), len(f.wait(sendInterval)); a != batchReports || b != 3 {
			t.Errorf("batches of %d and %d", a, b)
		}
	})
}

func TestDisablingDiscardsTheCounts(t *testing.T) {
	run(t, func(f *fixture) {
		f.publish("_dmarc.shop.example", shopRecord)
		f.receive("shop.example")
		f.wait(saveInterval)
		f.reporter.SetSender("")
		f.wait(saveInterval)
		f.receive("shop.example")
		if names, _ := f.fs.List("/dmarc"); len(names) > 0 {
			t.Errorf("files remain: %q", names)
		}
		f.reporter.SetSender(testSender)
		f.wantRecipients(f.sendNow())
	})
}

func TestOneOrganizationCannotUseUpTheLimits(t *testing.T) {
	run(t, func(f *fixture) {
		for i := range 2 * maxOrgReports {
			domain := fmt.Sprintf("%d.flood.example", i)
			f.publish("_dmarc."+domain, "v=DMARC1; p=none; rua=mailto:d@"+domain)
			f.receive(domain)
		}
		f.stop()
		f.start()
		f.receive(fmt.Sprintf("%d.flood.example", maxOrgReports))
		if n := f.reporter.countPending(); n != maxOrgReports {
			t.Errorf("%d reports, want %d", n, maxOrgReports)
		}

		const messages = maxOrgBytes / 150
		f.publish("_dmarc.shop.example", shopRecord)
		h := f.handling("shop.example", "")
		for i := range messages {
			h.Client = netip.AddrFrom4([4]byte{198, 18, byte(i >> 8), byte(i)})
			f.reporter.Record(h)
		}
		h.Client = netip.MustParseAddr("198.18.0.0") // an existing row still counts
		f.reporter.Record(h)
		f.reporter.SendNow()
		for _, s := range f.wait(time.Minute) {
			if s.to != "d@shop.example" {
				continue
			}
			doc := f.decode(s)
			omitted := messages - len(doc.Rows)
			if omitted == 0 || doc.Rows[0].Count != 2 || len(doc.Errors) != 1 || !strings.HasSuffix(doc.Errors[0], fmt.Sprint(" ", omitted)) {
				t.Errorf("%d rows, the first %+v, errors %q", len(doc.Rows), doc.Rows[0], doc.Errors)
			}
			return
		}
		t.Error("no report for shop.example")
	})
}

func TestPeriodLimits(t *testing.T) {
	run(t, func(f *fixture) {
		for key, want := range map[string]int{"row": maxReports, strings.Repeat("x", maxOrgBytes-rowOverhead): maxRowBytes / maxOrgBytes} {
			p := newPeriod(time.Now(), time.Now().Add(day), f.reporter.rng)
			for i := range want + 10 {
				p.add(&msgauth.DMARCRecord{Domain: mail.Domain(fmt.Sprintf("shop%d.example", i))}, nil, key, f.reporter.rng)
			}
			if len(p.Reports) != want {
				t.Errorf("%d reports, want %d", len(p.Reports), want)
			}
		}
	})
}

// peerTransport serves RPCs in process. A node without a handler is unreachable.
type peerTransport map[string]http.Handler

func (p peerTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	if p[req.Host] == nil {
		return nil, errors.New("connection refused")
	}
	w := httptest.NewRecorder()
	p[req.Host].ServeHTTP(w, req)
	return w.Result(), nil
}

func TestClusterReachesEveryNode(t *testing.T) {
	run(t, func(f *fixture) {
		f.publish("_dmarc.shop.example", shopRecord)
		f.receive("shop.example")
		local := &Reporter{deps: Deps{Node: "mx0"}}
		local.SetSender("")
		c := Cluster{Local: local, Client: &http.Client{Transport: peerTransport{"mx1": f.reporter, "mx2": http.NotFoundHandler()}},
			Peers: func() []string { return []string{"mx3", "mx2", "mx1"} }}
		if nodes := c.SendNow(f.t.Context()).Nodes; nodes[1].Scheduled != 1 {
			t.Errorf("send: %+v", nodes)
		}
		f.wantRecipients(f.wait(0), "d@shop.example")
		nodes := c.List(f.t.Context(), "shop.example").Nodes
		if nodes[1].Reports[0].Destinations[0].State != wire.DMARCQueued || !strings.Contains(nodes[2].Error, "older") || !strings.Contains(nodes[3].Error, "not responding") {
			t.Errorf("list: %+v", nodes)
		}
		if nodes := c.List(f.t.Context(), "other.example").Nodes; len(nodes[1].Reports) != 0 {
			t.Errorf("list for another domain: %+v", nodes)
		}
	})
}

func FuzzDestinations(f *testing.F) {
	f.Add("mailto:a@shop.example!10m, mailto:%22b%22@shop.example?x=y,https://shop.example")
	f.Fuzz(func(t *testing.T, rua string) {
		list := parseDestinations(rua)
		for _, d := range list {
			if len(list) > maxDestinations || d.MaxBytes < 0 || strings.ContainsFunc(string(d.Address), func(r rune) bool { return r <= ' ' || r > '~' }) {
				t.Errorf("%q: %+v", rua, list)
			}
		}
	})
}
