package move

import (
	"path/filepath"
	"testing"

	"bsmtpd/api/wire"
	"bsmtpd/test/harness"
)

// Guarantee C26.
func TestCopiesOfTheSourceCannotEndItsForwarding(t *testing.T) {
	fx := newFixture(t)
	fx.source.CLI(fx.moveArgs()...)
	file, clone, restored := filepath.Join(t.TempDir(), "backup"), fx.newServer("mx1"), fx.newServer("mx1")
	fx.source.CLI("cluster", "backup", file)
	fx.source.Stop()
	harness.MustRun(t, "cp", "-a", fx.source.Data, clone.Data)
	fx.source.Start()
	fx.source.CLI("cluster", "adopt") // replaces the token at once

	clone.Start()
	expectFailure(t, clone.Try("account", "move", login, "--end-forwarding", "--force"), "same cluster ID")

	restored.CLI("cluster", "restore", file, "--config", restored.Config)
	restored.Start()
	restored.CLI("account", "move", login, "--end-forwarding")
	waitForMove(t, restored, "the move has ended", func(m wire.Move) bool { return m.Phase == wire.MoveEnded })

	mustSend(t, fx.source, string(message(1)))
	waitForMove(t, fx.source, "the message is forwarded", func(m wire.Move) bool { return m.Forwarded == 1 })
}
