package scenario

import (
	"errors"
	"hash/crc32"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// Wording replaces each reply with an unrelated one of the same class: 421, another 4xx, or 5xx.
type Wording struct {
	seed    uint64
	sources [][]string
}

var nonsense = []string{"550 No", "554 5.0.0 Purple teapot", "451 4.9.9 0x80004005", "553 Dat gaat zo niet"}

// replyPattern matches a reply's code, its enhanced status code without the class, and its text.
var replyPattern = regexp.MustCompile(`^([45]\d\d) (?:[245](\.\d+\.\d+))?(.*)$`)

// DrawWording returns the wording for a seed, which is nil for a third of them. root is the repository's directory. If
// ../shared/samples/replies.tsv exists there, its second column supplies further replies.
func DrawWording(seed uint64, root string) (*Wording, error) {
	if rand.New(rand.NewPCG(seed, wordingStream)).IntN(3) == 0 {
		return nil, nil
	}
	var own, samples []string
	for _, r := range slices.Concat(connMessageRefusals, connByteRefusals, clientRateRefusals, userRateRefusals, startRefusals,
		userRefusals, senderRefusals, breakdownRefusals, messageRejections, dataRefusals, greylistRefusals) {
		if r.Reply != Reset {
			own = append(own, r.Reply)
		}
	}
	file, err := os.ReadFile(filepath.Join(root, "../shared/samples/replies.tsv"))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	for line := range strings.Lines(string(file)) {
		if _, reply, _ := strings.Cut(strings.TrimSpace(line), "\t"); replyPattern.MatchString(reply) {
			samples = append(samples, reply)
		}
	}
	if len(samples) == 0 {
		samples = own
	}
	return &Wording{seed, [][]string{own, nonsense, samples, samples}}, nil
}

// apply returns the replacement for a reply, which is the same at every call.
func (w *Wording) apply(reply string) string {
	if w == nil || reply == "" || reply == Reset {
		return reply
	}
	r := rand.New(rand.NewPCG(w.seed, uint64(crc32.ChecksumIEEE([]byte(reply)))))
	parts := replyPattern.FindStringSubmatch(pick(r, pick(r, w.sources...)...))
	code, status, text := parts[1], parts[2], parts[3]
	if replyClass(code) != replyClass(reply) {
		code = reply[:3]
	}
	if status != "" {
		status = code[:1] + status
	}
	return code + " " + status + text
}

func replyClass(reply string) string {
	if strings.HasPrefix(reply, "421") {
		return "421"
	}
	return reply[:1]
}
