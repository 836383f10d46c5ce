package machine

import (
	"testing"

	"bsmtpd/cluster/ownership/claims"
	"bsmtpd/mail"
)

func TestOnlyOneOfTwoWritersReplacesAClaimOrMarker(t *testing.T) {
	f := newMoveFixture(t)
	first := claims.Claim{ID: "a", NextToken: "1-x"}
	f.do(cmd(claims.Set{New: first}))
	f.do(cmd(claims.Set{Old: first, New: claims.Claim{ID: "a", Token: "1-x", NextToken: "2-y"}}))
	f.wantError(cmd(claims.Set{Old: first, New: claims.Claim{ID: "a", Token: "1-x", NextToken: "2-z"}}), mail.Limit, "changed meanwhile")

	put := func(old, next string) Command {
		return cmd(claims.PutMarker{Cluster: "source", Old: []byte(old), New: []byte(next)})
	}
	f.do(put("", "1"))
	f.do(put("1", "2"))
	f.do(put("1", "2")) // a repeated request
	f.wantError(put("1", "3"), mail.Limit, "changed meanwhile")
}
