package filter_test

import (
	"io"
	"strings"
	"testing"

	"bsmtpd/filter/lists"
	"bsmtpd/filter/policy"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/node/config"
	"bsmtpd/spool"
)

// listingOffer is accepted by the built-in model.
const listingOffer = "From: Anna <anna@world.example>\r\nTo: info@jansen.example\r\nSubject: Uw vermelding\r\nMessage-ID: <1@world.example>\r\n" +
	"Date: Sat, 1 Jan 2000 10:00:00 +0000\r\n\r\nGeachte heer/mevrouw,\r\n\r\n" +
	"Wij hebben uw bedrijfsgegevens opgenomen in onze regionale bedrijvengids. In de bijlage van ons vorige bericht vindt u de\r\n" +
	"proefdruk van uw vermelding. Graag horen wij voor vrijdag of het adres en het telefoonnummer kloppen, dan ronden wij de\r\n" +
	"vermelding voor volgend jaar af.\r\n\r\nMet vriendelijke groet,\r\nSanne Kok\r\n"

// queue sends a message to jansen through the filter, and stores it in the spool.
func (fx *fixture) queue(text string) *spool.Message {
	fx.t.Helper()
	fx.sendExpect(externalIP, anna, text, jansen, "250")
	c := fx.takeOne()
	body := c.data[len(c.copy.PrependHeaders):]
	var id mail.ID
	fx.apply(func(tx kv.Tx) error {
		txn := spool.Txn{Tx: tx, Now: fx.now(), Settings: spool.DefaultSettings(),
			NewID:  func() mail.ID { return mail.NewID(fx.version.Load(), 0) },
			Charge: func(spool.QueueName, int64) (spool.TargetResult, error) { return spool.TargetResult{}, nil }}
		e := spool.Enqueue{Envelope: mail.Envelope{From: anna}, Targets: []spool.Target{{Queue: c.queue, To: c.to}}, Size: int64(len(body))}
		received, _, _ := strings.Cut(body, "From: ")
		ef := spool.EnqueueFiltered{Enqueue: e, Copies: []spool.Copy{c.copy}}
		ef.Received = spool.Received{Header: received, IDOffset: strings.Index(received, ";")}
		res, err := txn.EnqueueFiltered(ef, []byte(body))
		id = res.ID
		return err
	})
	m, _, err := spool.Reader{R: fx.db}.Message(c.queue, id)
	fx.must(err)
	return &m
}

func (fx *fixture) trainSpam(text string, undo bool) {
	fx.must(fx.filter.Train(fx.t.Context(), policy.TrainRequest{Spam: true, Undo: undo}, asMessage(text)))
}

func (fx *fixture) wantRescan(name string, m *spool.Message, want spool.RescanVerdict) spool.ChangeVerdict {
	fx.t.Helper()
	change, err := fx.filter.RescanSpam(fx.t.Context(), m)
	if err != nil || change.Verdict != want {
		fx.t.Errorf("%s: the rescan gives %+v, %v; want the verdict %d", name, change, err, want)
	}
	return change
}

func (fx *fixture) content(m spool.Message) string {
	r, err := spool.Reader{R: fx.db}.Open(&m)
	fx.must(err)
	defer r.Close()
	data, err := io.ReadAll(r)
	fx.must(err)
	if int64(len(data)) != m.Size {
		fx.t.Errorf("the message has %d bytes, not %d", len(data), m.Size)
	}
	return string(data)
}

func TestARescanFollowsTrainingAndOnlyTags(t *testing.T) {
	for subject, want := range map[string]string{"Subject: Uw vermelding\r\n": "Subject: [SPAM] Uw vermelding\r\n", "": "Subject: [SPAM]\r\n"} {
		runFixture(t, nil, func(fx *fixture) {
			fx.addCustomer("jansen", true, "spam=reject", "certain-spam=reject", "subject=[SPAM]")
			text := strings.Replace(listingOffer, "Subject: Uw vermelding\r\n", subject, 1)
			m := fx.queue(text)
			first, _, _, _ := policy.CutSummary(m.PrependHeaders)
			if c := fx.wantRescan("untrained", m, spool.Unchanged); c.Score < int64(first.Score*100)-6 || c.Score > int64(first.Score*100)+6 {
				t.Errorf("the score has changed from %.1f to %d hundredths", first.Score, c.Score)
			}

			fx.trainSpam(text, false)
			change := fx.wantRescan("trained", m, spool.FoundSpam)
			m.Rescan = &spool.Rescan{PrependHeaders: change.PrependHeaders, SkipBytes: change.SkipBytes}
			summary, _, pushed, _ := policy.CutSummary(fx.content(m.AsPushed()))
			_, _, stored, _ := policy.CutSummary(fx.content(*m))
			if summary.Verdict != policy.Tag || !strings.Contains(pushed, "\r\n"+want) {
				t.Errorf("it is pushed with %+v as\n%s", summary, pushed)
			}
			if strings.Replace(pushed, want, subject, 1) != policy.SpamFlag+stored {
				t.Errorf("the tag has changed\n%s\nto\n%s", stored, pushed)
			}
			fx.wantRescan("tagged already", m, spool.Unchanged)

			fx.trainSpam(text, true)
			fx.wantRescan("training undone", m, spool.FoundNotSpam)
		})
	}
}

func TestARescanDoesNotTagExemptMail(t *testing.T) {
	for name, prepare := range map[string]func(*fixture){
		"spam action off": func(fx *fixture) { fx.setPolicy("jansen", "spam=accept") },
		"allowlisted": func(fx *fixture) {
			fx.addListEntry(lists.Entry{Account: "jansen", Pattern: "world.example", Allow: true})
		},
		"correspondent": func(fx *fixture) {
			reply := asMessage("From: info@jansen.example\r\nSubject: the order\r\n\r\nDear Anna, thank you for the boxes.\r\n")
			_, err := fx.filter.ScanOutbound(fx.t.Context(), policy.Client{From: "info@jansen.example"}, "jansen", []mail.Address{anna}, reply)
			fx.must(err)
		},
	} {
		runFixture(t, nil, func(fx *fixture) {
			fx.addCustomer("jansen", true)
			fx.dns.update(func() { fx.dns.txt["world.example"] = "v=spf1 +all" })
			prepare(fx)
			m := fx.queue(listingOffer)
			fx.trainSpam(listingOffer, false)
			fx.wantRescan(name, m, spool.Unchanged)
		})
	}
}

func TestARescanObeysALaterAllowlistEntry(t *testing.T) {
	runFixture(t, nil, func(fx *fixture) {
		fx.addCustomer("jansen", true)
		fx.dns.update(func() { fx.dns.txt["world.example"] = "v=spf1 +all" })
		m := fx.queue(listingOffer)
		fx.trainSpam(listingOffer, false)
		fx.wantRescan("before the entry", m, spool.FoundSpam)
		fx.addListEntry(lists.Entry{Account: "jansen", Pattern: "world.example", Allow: true})
		fx.wantRescan("after it", m, spool.Unchanged)
	})
}

func TestARescanForVirusesIgnoresReleasedOnesAndFailures(t *testing.T) {
	runFixture(t, func(c *config.Config) { c.Filter.Clamd.Address = "clamd:3310" }, func(fx *fixture) {
		respond := func(text string) { fx.net.handle("clamd:3310", fakeClamd(func(string) string { return text })) }
		respond("stream: OK")
		fx.addCustomer("jansen", true)
		m := fx.queue(sampleMessage)
		check := func(response, wantVirus string, wantError bool) {
			t.Helper()
			respond(response)
			change, err := fx.filter.RescanVirus(fx.t.Context(), m)
			isFound := change.Verdict == spool.FoundVirus
			if change.Virus != wantVirus || isFound != (wantVirus != "") || (err != nil) != wantError {
				t.Errorf("%q gives %+v, %v", response, change, err)
			}
		}
		check("stream: OK", "", false)
		check("stream: PUA.Win.Packer FOUND", "", false)
		check("INSTREAM size limit exceeded. ERROR", "", false)
		check("out of memory ERROR", "", true)
		check("stream: Test.Evil FOUND", "Test.Evil", false)
		m.Hold = &spool.Hold{Virus: "Test.Evil"}
		for response, want := range map[string]spool.RescanVerdict{
			"stream: OK":                          spool.FoundClean,
			"stream: Test.Evil FOUND":             spool.FoundVirus,
			"INSTREAM size limit exceeded. ERROR": spool.Unchanged,
		} {
			respond(response)
			if change, err := fx.filter.RescanVirus(fx.t.Context(), m); change.Verdict != want || err != nil {
				t.Errorf("%q for a held virus gives %+v, %v", response, change, err)
			}
		}
		m.Hold = nil
		m.Rescan = &spool.Rescan{ReleasedVirus: "Test.Evil"}
		check("stream: Test.Evil FOUND", "", false)
		check("stream: Test.Other FOUND", "Test.Other", false)
		fx.setPolicy("jansen", "filtering=off")
		check("stream: Test.Other FOUND", "", false)
	})
}
