package cluster

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"bsmtpd/host"
	"bsmtpd/mail"

	"github.com/hashicorp/raft"
)

// A node that stops gives the lead away first, and its sessions finish what they do. Both
// need others that stay. Where all stop at once the last of them would wait for somebody
// to lead, and its sessions for results that nobody commits: so it looks who is there. And
// whoever has ended its own affairs stays for those that have not: what they have sent and
// cannot note any more would be sent a second time.

const (
	resignTime  = 5 * time.Second
	resignPause = 100 * time.Millisecond

	companyTime  = time.Second            // how long another node may take to say that it is there
	companyEvery = 250 * time.Millisecond // between two questions
	companyGone  = 3 * time.Second        // without a majority until nothing is waited for

	attendTime = 15 * time.Second // that a node stays for others
)

// company is what a node that is leaving knows of the others.
type company struct {
	once    sync.Once
	leaving chan struct{} // closed when Resign was called
	gone    chan struct{} // closed when there is no majority any more to commit anything
	settled atomic.Bool   // this node has nothing under way any more
}

// errDeserted leaves open what becomes of a change, as any error of kind Unavailable.
var errDeserted = &mail.Error{Kind: mail.Unavailable, Err: fmt.Errorf("the other nodes are unreachable, and %w", mail.ErrEnding)}

func (n *lead) leaving() bool {
	select {
	case <-n.company.leaving:
		return true
	default:
		return false
	}
}

// Resign gives the lead away before this node stops taking mail, so that nobody waits
// for an election. It returns when another node leads, when too few stay for that, or
// after resignTime at most.
func (n *lead) Resign(ctx context.Context) {
	if n.link == nil || n.Failed() != nil || n.only() {
		return
	}
	n.company.once.Do(func() { close(n.company.leaving) })
	ctx, cancel := context.WithTimeout(ctx, resignTime)
	defer cancel()
	for few := 0; n.raft.State() == raft.Leader || n.Leader() == ""; {
		o := n.others(ctx)
		if o.stay >= o.most {
			few = 0
		} else if few++; few > 1 { // once may be a node that is busy
			if n.raft.State() == raft.Leader {
				n.log.Info("not transferring leadership: too few nodes remain for a quorum", "stay", o.stay, "needed", o.most)
			}
			return
		}
		if o.stay >= o.most && n.raft.State() == raft.Leader && n.Transfer(ctx, "") == nil {
			continue
		}
		// A follower that is far behind, or away, may make one try fail.
		if host.Sleep(ctx, resignPause) != nil {
			n.log.Info("leadership transfer timed out; the other nodes will elect a new leader")
			return
		}
	}
}

// watchCompany finds out, once this node is leaving, that nothing can be committed any
// more.
func (n *lead) watchCompany() {
	select {
	case <-n.company.leaving:
	case <-n.stop:
		return
	}
	since := time.Now()
	for host.Sleep(n.ctx, companyEvery) == nil {
		o := n.others(n.ctx)
		switch now := time.Now(); {
		case o.there+1 >= o.most:
			since = now
		case now.Sub(since) >= companyGone:
			n.log.Info("the other nodes are unreachable; not waiting for pending changes")
			close(n.company.gone)
			return
		}
	}
}

// attend keeps this node, which has nothing under way any more, for others that are
// leaving too and still have, as long as they need it for a majority.
func (n *lead) attend() {
	if n.link == nil || n.Failed() != nil || n.only() {
		return
	}
	n.company.settled.Store(true)
	ctx, cancel := context.WithTimeout(n.ctx, attendTime)
	defer cancel()
	for needless := 0; needless < 2; { // once may be a node that is too busy to answer
		o := n.others(ctx)
		if o.stay >= o.most {
			return
		}
		if needless++; o.busy > 0 && o.there+1 >= o.most {
			needless = 0
		}
		if host.Sleep(ctx, resignPause) != nil {
			return
		}
	}
}

// others are the other nodes with a vote.
type others struct {
	there int // that answer
	stay  int // of them: that are not leaving
	busy  int // that are leaving and have something under way
	most  int // make a majority, with this node
}

// others asks the others. It waits for no more than a majority that stays.
func (n *lead) others(ctx context.Context) (o others) {
	f := n.raft.GetConfiguration()
	if f.Error() != nil {
		return others{most: 1}
	}
	ctx, cancel := context.WithTimeout(ctx, companyTime)
	defer cancel()
	answers := make(chan others, len(f.Configuration().Servers))
	voters, asked := 0, 0
	for _, s := range f.Configuration().Servers {
		if s.Suffrage != raft.Voter {
			continue
		}
		voters++
		if string(s.ID) == n.opts.Node {
			continue
		}
		asked++
		go func() {
			st, err := n.askStatus(ctx, string(s.ID))
			switch {
			case err != nil:
				answers <- others{}
			case !st.Leaving:
				answers <- others{there: 1, stay: 1}
			case !st.Settled:
				answers <- others{there: 1, busy: 1}
			default:
				answers <- others{there: 1}
			}
		}()
	}
	o.most = voters/2 + 1
	for range asked {
		a := <-answers
		o.there, o.stay, o.busy = o.there+a.there, o.stay+a.stay, o.busy+a.busy
		if o.stay >= o.most {
			break
		}
	}
	return o
}
