package simtest

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/filter/policy"
	"bsmtpd/spool"
	"bsmtpd/test/tier"
)

// A message is trained as spam while it waits. The leader crashes before it has rescanned the message, and so does its
// successor afterward.
func TestWaitingSpamIsTaggedAfterTrainingDespiteCrashes(t *testing.T) {
	tier.NoRace(t)
	t.Parallel()
	RunCluster(t, 3, 1, nil, func(w *World) {
		server := w.AddAccountWith("jansen", enableFilter)
		w.SetOffline("jansen")
		spam, wanted := w.NewMessage(4000, "jansen"), w.NewMessage(200, "jansen")
		wanted.Data = fmt.Appendf(nil, "From: <%s>\r\nSubject: our meeting\r\nX-Letter: %d\r\n\r\n"+
			"Hello Jan,\r\n\r\nhere is what we spoke about on Tuesday. Let me know if anything is missing.\r\n", wanted.From, wanted.Number)
		w.sendUntilAccepted(6*time.Minute, 4, spam, wanted)
		w.Sleep(5 * time.Minute)
		id := spam.Acceptances()[0].ID.String()
		w.mustCallAPI("filter train", func(ctx context.Context, c *client.Client) error {
			return c.TrainMessage(ctx, id, client.TrainOptions{As: wire.Spam})
		})
		for range 2 {
			leader := w.cluster.leader()
			leader.Crash()
			w.Sleep(2 * time.Minute)
			leader.Restart()
		}
		w.SetOnline("jansen")
		w.Retry("account/jansen")
		w.Sleep(time.Minute)
		w.WantDelivered("jansen", spam, wanted)
		for _, d := range server.Deliveries() {
			if bytes.Contains(d.Data, []byte(policy.SpamFlag)) != (d.Number == spam.Number) {
				w.Errorf("message %d was delivered as\n%.600s", d.Number, d.Data)
			}
		}
		w.mustCallAPI("history show", func(ctx context.Context, c *client.Client) error {
			h, err := c.MessageHistory(ctx, id)
			if err != nil {
				return err
			}
			row := h.Rows[0]
			rescans := slices.DeleteFunc(row.Events, func(e wire.HistoryEvent) bool { return e.What != "rescanned" })
			if row.Verdict != "accept" || len(rescans) != 1 || rescans[0].Meaning != "spam" {
				w.Errorf("the history has the verdict %s and the rescans %+v", row.Verdict, rescans)
			}
			return nil
		})
	})
}

// Frequent training must not download all waiting mail again each time.
func TestMailInTheObjectStoreIsRescannedAtMostDaily(t *testing.T) {
	t.Parallel()
	RunWith(t, 1, useObjectStore, func(w *World) {
		w.AddAccountWith("jansen", enableFilter)
		w.SetOffline("jansen")
		w.Objects("enable")
		msg := w.NewMessage(4000, "jansen")
		w.sendUntilAccepted(6*time.Minute, 4, msg)
		w.WaitUploaded(msg)
		train := func(as string) {
			w.mustCallAPI("filter train", func(ctx context.Context, c *client.Client) error {
				return c.TrainMessage(ctx, msg.Acceptances()[0].ID.String(), client.TrainOptions{As: as})
			})
			w.Sleep(time.Minute)
		}
		want := func(tagged, untagged float64) {
			if w.cluster.Metric("filter_rescans_total", "spam") != tagged || w.cluster.Metric("filter_rescans_total", "not_spam") != untagged {
				w.Errorf("want %v tags and %v removed tags", tagged, untagged)
			}
		}
		train(wire.Spam)
		train(wire.Ham)
		want(1, 0)
		w.Sleep(24*time.Hour + time.Minute)
		want(1, 1)
		w.deliverAll()
	})
}

// The copy must not depend on the hold of the original, which the customer can purge.
func TestAMirrorDoesNotResendARemovedVirus(t *testing.T) {
	t.Parallel()
	RunWith(t, 1, cheapPasswords, func(w *World) {
		w.AddAccount("jansen")
		w.setMirror(wire.SetMirror{Keep: "1d", Password: mirrorPassword})
		w.SetOffline("jansen")
		msg := w.NewMessage(400, "jansen")
		w.must("send", w.Send(msg))
		w.Sleep(5 * time.Minute)
		id := msg.Acceptances()[0].ID
		found := spool.ChangeVerdict{Item: spool.Item{Queue: "account/jansen", ID: id}, Verdict: spool.FoundVirus, Virus: "Eicar"}
		w.must("hold", w.cluster.Instance().Cluster().RecordRescan(w.t.Context(), found, "", spool.Enqueue{}, nil))
		w.Remove(id)
		_, err := w.tryResend(wire.SendMirror{Password: mirrorPassword, Again: true})
		w.must("mirror send", err)
		w.Sleep(time.Minute)
		if job := w.getMirror().Sending; job.Unreadable != 1 {
			w.Errorf("the job ended with %+v", job)
		}
	})
}
