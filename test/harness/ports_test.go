package harness

import (
	"net"
	"os"
	"os/exec"
	"sync"
	"testing"

	"bsmtpd/test/tier"
)

// Between fork and exec, a child process holds all listeners of this process. Customer.Start must succeed
// nevertheless.
func TestCustomerRestartsDuringForks(t *testing.T) {
	t.Parallel()
	c := NewCustomer(NewLedger(), 0, FreeAddr(t, "127.0.0.1"))
	t.Cleanup(c.Close)
	stop := make(chan struct{})
	var starters sync.WaitGroup
	for range 4 {
		starters.Go(func() {
			for {
				select {
				case <-stop:
					return
				default:
					exec.Command(os.Args[0], "-test.run", "^$").Run()
				}
			}
		})
	}
	for range tier.Pick(300, 3000, 3000) {
		if err := c.Start(); err != nil {
			t.Error(err)
			break
		}
		c.Stop(true)
	}
	close(stop)
	starters.Wait()
}

// A child process can inherit the socket of a check, which then outlives the check. That socket must not keep a
// listener from starting.
func TestCanListenDoesNotOccupyTheAddress(t *testing.T) {
	addr := FreeAddr(t, "127.0.0.1")
	var checker sync.WaitGroup
	t.Cleanup(checker.Wait)
	checker.Go(func() {
		for t.Context().Err() == nil {
			CanListen(addr)
		}
	})
	for range 2000 {
		l, err := net.Listen("tcp", addr)
		if err != nil {
			t.Fatal(err)
		}
		free := CanListen(addr)
		l.Close()
		if free {
			t.Fatalf("%s has a listener, but is reported as free", addr)
		}
	}
}
