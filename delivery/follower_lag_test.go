package delivery

import "testing"

func TestOnlyTheLeaderDeliversIfAllNodesLag(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, f *clusterFixture) {
		for _, n := range f.nodes {
			n.CheckLag = func() error { return errPartitioned }
		}
		servers := f.addCustomers(3, slowServers(0))
		f.mailInTurn(3, "1")
		f.advance(retryInterval)
		f.wantDelivered(servers, "1")
		for _, n := range f.nodes["n1"].Nodes() {
			if n.Accepting {
				t.Errorf("%s accepts sessions", n.Name)
			}
		}
	})
}
