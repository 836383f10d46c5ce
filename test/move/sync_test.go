package move

import "testing"

func TestSyncSkipsAnAccountThatHasMoved(t *testing.T) {
	fx := newFixture(t)
	sync := func(want string) {
		t.Helper()
		const file = "login,domains\nanna@jansen.example,\njansen,jansen.example\nbakker,\n"
		expectText(t, fx.source.TryInput(file, "account", "import", "-", "--format", "csv", "--sync").Output(), want)
	}
	sync("3 accounts: 2 added")
	fx.source.CLI(fx.moveArgs()...)
	const skipped = "1 account: 0 added, 0 changed, 1 unchanged, 0 failed; 2 accounts of another cluster skipped"
	sync(skipped)
	fx.source.CLI("account", "move", login, "--end-forwarding")
	sync(skipped)

	// The destination follows a file of its own.
	expectText(t, fx.destination.TryInput("login\nvisser\n", "account", "import", "-", "--format", "csv", "--sync").Output(), "1 added")
	expectText(t, fx.destination.CLI("account", "list", "--state", "active"), string(login))
}
