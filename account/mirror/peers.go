package mirror

import (
	"context"
	"errors"
	"net/http"
	"time"

	"bsmtpd/account/mirror/catalog"
	"bsmtpd/internal/rpc"
	"bsmtpd/mail"
)

// Nodes exchange key secrets by RPC, because anything in the Raft log ends up in every backup.

// RPCPattern is the http.ServeMux pattern of the RPC that exchanges key secrets.
const RPCPattern = http.MethodPost + " " + rpcPath

const (
	rpcPath       = "/v1/mirror/keys"
	rpcTimeout    = 3 * time.Second
	maxRPCSecrets = 10_000  // per request
	maxRPCBytes   = 4 << 20 // per request and per response
)

// peerMessage is the request and the response of the RPC.
type peerMessage struct {
	Secrets []byte          `json:"give,omitempty"` // key secrets, encoded by appendSecret
	Want    []catalog.KeyID `json:"want,omitempty"`
	Barrier bool            `json:"look,omitempty"` // respond only once the local state is up to date
}

// ServeHTTP handles RPCPattern. Only cluster members can reach it.
func (s *Service) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var in, out peerMessage
	if !rpc.ReadRequest(w, r, &in, maxRPCBytes) {
		return
	}
	received, damaged := decodeSecrets(in.Secrets)
	if damaged > 0 || len(in.Want) > maxRPCSecrets {
		http.Error(w, "malformed keys or too many keys requested", http.StatusBadRequest)
		return
	}
	if err := s.storeSecrets(received); err != nil {
		rpc.RespondError(w, err)
		return
	}
	if in.Barrier {
		if err := s.Cluster.Barrier(r.Context()); err != nil {
			rpc.RespondError(w, err)
			return
		}
	}
	for _, id := range in.Want {
		if secret, ok := s.secrets.get(id); ok {
			out.Secrets = appendSecret(out.Secrets, &secret)
		}
	}
	rpc.Respond(w, out)
}

// storeSecrets stores the secrets that this node lacks. It also restores hours that this node destroyed too early
// because its clock was ahead.
func (s *Service) storeSecrets(received []keySecret) error {
	if len(received) == 0 {
		return nil
	}
	first := catalog.FirstLiveHour(s.Cluster.Now())
	return s.secrets.update(func(secrets map[catalog.KeyID]keySecret) {
		for _, secret := range received {
			if existing, ok := secrets[secret.ID]; !ok {
				secrets[secret.ID] = secret
			} else if existing.Hour > max(first, secret.Hour) {
				secrets[secret.ID] = secret.advanceTo(first)
			}
		}
	})
}

func (s *Service) callPeer(ctx context.Context, node string, in peerMessage) ([]keySecret, error) {
	ctx, cancel := context.WithTimeout(ctx, rpcTimeout)
	defer cancel()
	var out peerMessage
	if err := rpc.Call(ctx, s.Cluster.Client(), http.MethodPost, node, rpcPath, in, &out, maxRPCBytes); err != nil {
		return nil, err
	}
	received, _ := decodeSecrets(out.Secrets)
	return received, nil
}

// peerResult is one peer's response to the RPC.
type peerResult struct {
	secrets []keySecret
	err     error
}

// callPeers sends a request to all other nodes concurrently. results receives one value per node, in order of
// arrival.
func (s *Service) callPeers(ctx context.Context, in peerMessage) (results <-chan peerResult, nodes int) {
	if s.Cluster.Client() == nil {
		return nil, 0
	}
	peers := s.Cluster.PeerNames()
	ch := make(chan peerResult, len(peers))
	for _, node := range peers {
		go func() {
			received, err := s.callPeer(ctx, node, in)
			ch <- peerResult{received, err}
		}()
	}
	return ch, len(peers)
}

// replicateSecret sends a new secret to all other nodes. It fails unless a majority of the cluster then has it. The
// remaining nodes fetch it when they see the mirror's record.
func (s *Service) replicateSecret(ctx context.Context, secret keySecret) error {
	results, peers := s.callPeers(ctx, peerMessage{Secrets: appendSecret(nil, &secret)})
	var errs []error
	for range peers {
		if result := <-results; result.err != nil {
			errs = append(errs, result.err)
		}
	}
	if 2*len(errs) > peers {
		s.Log.Warn("new mirror key did not reach a majority of nodes", "error", errors.Join(errs...))
		return mail.Failf(mail.Unavailable, "%d of %d nodes did not store the new key, so nothing was changed; try again later", len(errs), peers+1)
	}
	return nil
}

// syncPeers waits up to rpcTimeout for the other nodes to apply the latest change. Mail sent after the change is
// confirmed should be copied on whichever node it arrives.
func (s *Service) syncPeers(ctx context.Context) {
	results, peers := s.callPeers(ctx, peerMessage{Barrier: true})
	for range peers {
		<-results
	}
}

// fetchSecrets requests secrets from the other nodes, until one returns all of them or every node has responded.
func (s *Service) fetchSecrets(ctx context.Context, want []catalog.KeyID) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	results, peers := s.callPeers(ctx, peerMessage{Want: want})
	for range peers {
		result := <-results
		if err := s.storeSecrets(result.secrets); err != nil || len(result.secrets) == len(want) {
			return err
		}
	}
	return nil
}
