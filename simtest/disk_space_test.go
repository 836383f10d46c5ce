package simtest

import (
	"strings"
	"testing"
	"time"

	"bsmtpd/test/tier"
)

// Below the soft limit for free space, new mail gets a 452 reply with the reason, and queued mail is still
// delivered. Once space is freed, mail is accepted again (guarantee C13).
func TestADiskThatIsAlmostFullRefusesNewMailAndDrains(t *testing.T) {
	t.Parallel()
	Run(t, func(w *World) {
		w.journal.allowError("low disk space")
		w.AddAccount("jansen")
		w.SetOffline("jansen")
		messages := w.SendMail(2)
		w.SetDiskFree(uint64(w.Config.Node.LowSpace.SoftBytes) - 1)
		w.Sleep(time.Minute)
		msg := w.TrySendMail(1)[0]
		if !strings.HasPrefix(msg.LastReply(), "452 4.3.1") || !strings.Contains(msg.LastReply(), "low on disk space") {
			t.Errorf("reply = %q", msg.LastReply())
		}
		w.SetOnline("jansen")
		w.nas.Login("jansen")
		w.Sleep(time.Second)
		w.WantDelivered("jansen", messages...)
		w.SetDiskFree(diskBytes / 2)
		w.Sleep(time.Minute)
		messages = append(messages, w.SendMail(1)...)
		w.Sleep(time.Second)
		w.WantDelivered("jansen", messages...)
	})
}

// Below the hard limit for free space, the node replies 421, reports that it is not ready and starts no pushes. It
// resumes once space is freed (guarantee C13).
func TestADiskThatIsFullStopsTheWork(t *testing.T) {
	tier.LongUnderRace(t)
	t.Parallel()
	Run(t, func(w *World) {
		w.journal.allowError("low disk space")
		w.AddAccount("jansen")
		w.SetOffline("jansen")
		messages := w.SendMail(2)
		w.checker.monitor.disabled = true
		w.SetDiskFree(uint64(w.Config.Node.LowSpace.HardBytes) - 1)
		w.Sleep(time.Minute)
		msg := w.TrySendMail(1)[0]
		if !strings.HasPrefix(msg.LastReply(), "421 4.3.2") || !strings.Contains(msg.LastReply(), "out of space") {
			t.Errorf("reply = %q", msg.LastReply())
		}
		if reason := strings.Join(w.cluster.Instance().NotReady(), ", "); !strings.Contains(reason, "out of space") {
			t.Errorf("the node is ready: %q", reason)
		}
		w.SetOnline("jansen")
		w.nas.Login("jansen")
		w.Sleep(time.Hour)
		w.WantDelivered("jansen")
		w.SetDiskFree(diskBytes / 2)
		w.Sleep(time.Minute)
		w.WantDelivered("jansen", messages...)
	})
}
