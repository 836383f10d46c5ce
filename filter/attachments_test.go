package filter_test

import (
	"encoding/base64"
	"fmt"
	"slices"
	"strings"
	"testing"

	"bsmtpd/filter/attachment"
	"bsmtpd/filter/lists"
	"bsmtpd/filter/policy"
	"bsmtpd/node/config"
	"bsmtpd/spool"
)

// windowsExe is the minimal header of a Windows executable.
var windowsExe = "MZ" + strings.Repeat("\x00", 0x3A) + "\x40\x00\x00\x00PE\x00\x00"

// withAttachments builds a message from alternating file names and contents.
func withAttachments(files ...string) string {
	var b strings.Builder
	b.WriteString("From: Anna <anna@world.example>\r\nTo: info@jansen.example\r\nSubject: the files\r\nMIME-Version: 1.0\r\n" +
		"Content-Type: multipart/mixed; boundary=next\r\n\r\n--next\r\nContent-Type: text/plain\r\n\r\nHere they are.\r\n")
	for i := 0; i < len(files); i += 2 {
		fmt.Fprintf(&b, "--next\r\nContent-Type: application/octet-stream\r\nContent-Transfer-Encoding: base64\r\nContent-Disposition: attachment; filename=\"%s\"\r\n\r\n%s\r\n",
			files[i], base64.StdEncoding.EncodeToString([]byte(files[i+1])))
	}
	return b.String() + "--next--\r\n"
}

// Files of a class without a setting would be detected but always accepted.
func TestEachClassOfFilesHasItsSetting(t *testing.T) {
	var keys []attachment.Class
	for _, s := range policy.AllSettings() {
		if s.Group == policy.GroupFiles || s.Group == policy.GroupMacros {
			keys = append(keys, attachment.Class(s.Key))
		}
	}
	if !slices.Equal(keys, attachment.Classes()) {
		t.Errorf("the settings are %q, the classes %q", keys, attachment.Classes())
	}
}

func TestExecutableIsQuarantinedAndNamed(t *testing.T) {
	runFixture(t, nil, func(fx *fixture) {
		fx.addCustomer("jansen", true)
		fx.sendExpect(externalIP, anna, withAttachments("photo.jpg", windowsExe, "setup.exe", windowsExe), []string{"info@jansen.example"}, "250")
		c := fx.takeOne()
		if c.queue != spool.QuarantineQueue("jansen") {
			t.Errorf("it went to %s", c.queue)
		}
		for _, want := range []string{"photo.jpg is a Windows program with a misleading name [windows-renamed]", "setup.exe is a Windows program [windows-programs]"} {
			if !strings.Contains(c.decision.Reason, want) {
				t.Errorf("the history says %q, and not %q", c.decision.Reason, want)
			}
		}
	})
}

func TestStrictSettingRejectsExecutables(t *testing.T) {
	runFixture(t, nil, func(fx *fixture) {
		fx.addCustomer("jansen", true, "windows-programs=strict")
		fx.sendExpect(externalIP, anna, withAttachments("setup.exe", windowsExe, "game.bat", "x"), []string{"info@jansen.example"},
			"550 5.7.1 the recipient does not accept this file type: setup.exe is a Windows program [windows-programs]")
		fx.setPolicy("jansen", "windows-programs=off", "dos-programs=off")
		fx.sendExpect(externalIP, anna, withAttachments("setup.exe", windowsExe, "game.bat", "x"), []string{"info@jansen.example"}, "250")
		if c := fx.takeOne(); c.queue != spool.AccountQueue("jansen") {
			t.Errorf("mail for a customer who allows programs is in %s", c.queue)
		}
	})
}

func TestNoAllowListLetsProgramsIn(t *testing.T) {
	runFixture(t, func(c *config.Config) {}, func(fx *fixture) {
		fx.addCustomer("jansen", true)
		fx.addListEntry(lists.Entry{Account: "jansen", Pattern: "world.example", Allow: true})
		fx.sendExpect(externalIP, anna, fx.signDKIM("world.example", withAttachments("setup.exe", windowsExe)), []string{"info@jansen.example"}, "250")
		if c := fx.takeOne(); c.queue != spool.QuarantineQueue("jansen") {
			t.Errorf("it went to %s", c.queue)
		}
	})
}

func TestArchiveDeclaredAsAMessageIsOpened(t *testing.T) {
	runFixture(t, nil, func(fx *fixture) {
		fx.addCustomer("jansen", true, "spam-score=50", "certain-score=60")
		files := withAttachments("a.zip", nestedZIP(1), "b.zip", nestedZIP(1))
		fx.sendExpect(externalIP, anna, strings.Replace(files, "application/octet-stream", "message/rfc822", 1), jansen, "250")
		if c := fx.takeOne(); c.queue != spool.QuarantineQueue("jansen") || !strings.Contains(c.decision.Reason, "a.zip") || !strings.Contains(c.decision.Reason, "b.zip") {
			t.Errorf("%+v", c.decision)
		}
	})
}

func TestAttachedMessageIsJudgedByItsContent(t *testing.T) {
	runFixture(t, nil, func(fx *fixture) {
		fx.addCustomer("jansen", true, "spam-score=50", "certain-score=60")
		for content, want := range map[string]string{
			sampleMessage:                            "",
			"run()\r\n":                              "Node.js is a Windows script [windows-programs]",
			withAttachments("setup.exe", windowsExe): "setup.exe is a Windows program [windows-programs]",
		} {
			fx.sendExpect(externalIP, anna, "From: anna@world.example\r\nContent-Type: multipart/mixed; boundary=b\r\n\r\n"+
				"--b\r\nContent-Type: message/rfc822; name=Node.js\r\n\r\n"+content+"--b--\r\n", jansen, "250")
			if c := fx.takeOne(); (c.queue == spool.AccountQueue("jansen")) != (want == "") || !strings.Contains(c.decision.Reason, want) {
				t.Errorf("%+v, want reason %q", c.decision, want)
			}
		}
	})
}
