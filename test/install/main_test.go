package install

import (
	"testing"

	"bsmtpd/test/harness"
)

func TestMain(m *testing.M) { harness.Main(m.Run) }
