package simtest

import (
	"testing"
	"time"
)

// A customer's server is reinstalled and gets its users back one by one, while the node restarts.
func TestANewServerWithoutUsersBouncesNothing(t *testing.T) {
	t.Parallel()
	Story(t, func(w *World) {
		s := w.Account("jansen")
		w.Elsewhere(worldDomain)
		letters := []*Letter{w.Write(smallLetter, "bob@jansen.example"), w.Write(smallLetter, "anna@jansen.example")}
		w.ok("post", w.Post(letters...))
		w.Sleep(time.Minute)

		s.Behave(Manner{NoUsers: true})
		bob, anna := w.Write(smallLetter, "bob@jansen.example"), w.Write(smallLetter, "anna@jansen.example")
		w.ok("post", w.Post(bob, anna))
		w.Sleep(time.Minute)
		w.cluster.nodes[0].Stop()
		w.cluster.nodes[0].Start()
		s.Behave(Manner{NoUsers: true, Except: "anna@jansen.example"})
		w.Sleep(45 * time.Minute)
		s.Behave(Manner{})
		w.Sleep(25 * time.Minute)
		w.Delivered("jansen", append(letters, anna, bob)...)
	})
}
