package simtest

import (
	"testing"
	"time"

	"bsmtpd/spool"
)

// A customer's server is reinstalled and gets its users back one by one, while the node restarts.
func TestANewServerWithoutUsersBouncesNothing(t *testing.T) {
	t.Parallel()
	Run(t, func(w *World) {
		s := w.AddAccount("jansen")
		w.AddRemoteMX(senderDomain)
		messages := []*Message{w.NewMessage(smallMessageSize, "bob@jansen.example"), w.NewMessage(smallMessageSize, "anna@jansen.example")}
		w.must("post", w.Send(messages...))
		w.Sleep(time.Minute)

		s.SetBehavior(Behavior{NoUsers: true})
		bob, anna := w.NewMessage(smallMessageSize, "bob@jansen.example"), w.NewMessage(smallMessageSize, "anna@jansen.example")
		w.must("post", w.Send(bob, anna))
		w.Sleep(time.Minute)
		w.cluster.nodes[0].Stop()
		w.cluster.nodes[0].Start()
		s.SetBehavior(Behavior{NoUsers: true, KnownUser: "anna@jansen.example"})
		w.Sleep(spool.AddressRetryInterval + 25*time.Minute) // the two addresses take turns
		w.WantDelivered("jansen", append(messages, anna)...)
		s.SetBehavior(Behavior{})
		w.Sleep(spool.AddressRetryInterval + 20*time.Minute)
		w.WantDelivered("jansen", append(messages, anna, bob)...)
	})
}
