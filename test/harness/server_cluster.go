package harness

import (
	"context"
	"os"

	"bsmtpd/api/wire"
)

// InitCluster creates the data directory of the first node of a new cluster.
func (s *Server) InitCluster() {
	s.T.Helper()
	s.CLI("cluster", "init", "--config", s.Config)
}

// PeerAddr returns the address at which the other nodes reach this one.
func (s *Server) PeerAddr() string { return s.Settings["node.cluster.listen"].(string) }

// JoinToken returns a new token with which one node can join this server's cluster.
func (s *Server) JoinToken() string {
	s.T.Helper()
	var token wire.ClusterToken
	Retry(s.T, s.Name()+" issues a join token", func() (err error) {
		ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
		defer cancel()
		token, err = s.API.CreateClusterToken(ctx, wire.ClusterTokenRequest{Uses: 1, LifeSeconds: 600})
		return err
	})
	return token.Token
}

// JoinVia sets Args so that the server joins the cluster of member when it starts.
func (s *Server) JoinVia(member *Server) {
	s.T.Helper()
	file := s.Config + ".token"
	if err := os.WriteFile(file, []byte(member.JoinToken()+"\n"), 0o600); err != nil {
		s.T.Fatal(err)
	}
	s.Args = []string{"--join", member.PeerAddr(), "--token-file", file}
}

// Cluster returns the state of the cluster as this node sees it.
func (s *Server) Cluster() (wire.Cluster, error) {
	ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
	defer cancel()
	return s.API.Cluster(ctx)
}
