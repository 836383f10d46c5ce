package stress

import (
	"flag"
	"testing"

	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

var kills = flag.Int("kills", tier.Pick(10, 10, 30), "how often TestKilled… kills the server")

func TestMain(m *testing.M) { harness.Main(m.Run) }
