package domaincheck

import (
	"context"
	"net/http"
	"slices"
	"sync"
	"time"

	"bsmtpd/host"
	"bsmtpd/internal/rpc"
)

// RPCPath is the path of the RPC that asks a node to check a Denial.
const RPCPath = "/dns/confirm"

// UnconfirmedLimit is how long mail is deferred while no other node answers. Then one node's denial is enough.
const UnconfirmedLimit = time.Hour

const (
	// confirmTimeout limits a confirmation, including its wait for a slot. It is shorter than the three seconds for
	// which an SMTP client waits for DNS at RCPT.
	confirmTimeout   = 2500 * time.Millisecond
	maxConfirmations = 32      // in progress per node, which also bounds the lookups of its peers
	maxRPCBytes      = 8 << 10 // a domain and 20 MX hosts
)

// Confirmer asks the other nodes of a cluster whether their resolvers agree with a Denial. It caches nothing. A nil
// Confirmer is that of a standalone server.
type Confirmer struct {
	client *http.Client
	peers  func() []string
	slots  chan struct{}
}

// NewConfirmer returns a Confirmer that asks the nodes that peers names, or nil if client is nil.
func NewConfirmer(client *http.Client, peers func() []string) *Confirmer {
	if client == nil {
		return nil
	}
	return &Confirmer{client: client, peers: peers, slots: make(chan struct{}, maxConfirmations)}
}

// Verdict holds the other nodes' answers to a Denial. The zero Verdict means that there are no other nodes.
type Verdict struct {
	FoundBy string   // a node that contradicts the denial; if it is set, the other fields are empty
	Denials []Status // the answers of the nodes that agree
	Silent  []string // the nodes that are down, lack the RPC, or whose lookup has failed
}

// IsDisputed reports whether another node has found what this one denies.
func (v Verdict) IsDisputed() bool { return v.FoundBy != "" }

// IsUnanswered reports whether there are other nodes, but none has answered.
func (v Verdict) IsUnanswered() bool { return len(v.Silent) > 0 && len(v.Denials) == 0 }

// response is the response of the RPC.
type response struct {
	Status Status `json:"status"`
}

// HasPeers reports whether there are other nodes to ask.
func (c *Confirmer) HasPeers() bool { return c != nil && len(c.peers()) > 0 }

// Confirm asks all other nodes at once. It returns when one contradicts d, all have replied, or confirmTimeout has
// passed.
func (c *Confirmer) Confirm(ctx context.Context, d Denial) Verdict {
	if c == nil {
		return Verdict{}
	}
	peers := c.peers()
	if len(peers) == 0 {
		return Verdict{}
	}
	ctx, cancel := context.WithTimeout(ctx, confirmTimeout)
	defer cancel()
	select {
	case c.slots <- struct{}{}:
		defer func() { <-c.slots }()
	case <-ctx.Done():
		return Verdict{Silent: peers}
	}
	answers := make([]Status, len(peers))
	var wg sync.WaitGroup
	for i, peer := range peers {
		wg.Go(func() {
			answers[i] = c.ask(ctx, peer, d)
			if answers[i] == Found {
				cancel()
			}
		})
	}
	wg.Wait()
	if i := slices.Index(answers, Found); i >= 0 {
		return Verdict{FoundBy: peers[i]}
	}
	var v Verdict
	for i, status := range answers {
		if status.IsDenial() {
			v.Denials = append(v.Denials, status)
		} else {
			v.Silent = append(v.Silent, peers[i])
		}
	}
	return v
}

func (c *Confirmer) ask(ctx context.Context, peer string, d Denial) Status {
	var r response
	if err := rpc.Call(ctx, c.client, http.MethodPost, peer, RPCPath, d, &r, maxRPCBytes); err != nil {
		return Unknown
	}
	return r.Status
}

// Handler returns the handler for RPCPath, which answers from dns.
func Handler(dns host.DNS) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		var d Denial
		if !rpc.ReadRequest(w, r, &d, maxRPCBytes) {
			return
		}
		ctx, cancel := context.WithTimeout(r.Context(), confirmTimeout)
		defer cancel()
		rpc.Respond(w, response{Status: d.check(ctx, dns)})
	}
}
