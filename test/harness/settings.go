package harness

import (
	"encoding/json"
	"os"
	"strings"
)

// Settings maps configuration keys, such as "smtpd.listen", to their values.
type Settings map[string]any

// With returns a copy of s with extra added. A nil value removes the key.
func (s Settings) With(extra Settings) Settings {
	merged := Settings{}
	for _, src := range []Settings{s, extra} {
		for k, v := range src {
			if merged[k] = v; v == nil {
				delete(merged, k)
			}
		}
	}
	return merged
}

// Write writes the settings to a file for "bsmtpd --config". The format is JSON, which is valid YAML.
func (s Settings) Write(file string) error {
	root := map[string]any{}
	for key, value := range s {
		section, path := root, strings.Split(key, ".")
		for _, w := range path[:len(path)-1] {
			child, ok := section[w].(map[string]any)
			if !ok {
				child = map[string]any{}
				section[w] = child
			}
			section = child
		}
		section[path[len(path)-1]] = value
	}
	b, err := json.MarshalIndent(root, "", "  ")
	if err != nil {
		return err
	}
	return replaceFile(file, append(b, '\n'))
}

// replaceFile writes a file atomically, so that a running server never reads it empty or incomplete.
// An existing file keeps its permissions, and a new one gets 0600.
func replaceFile(file string, data []byte) error {
	temp := file + ".new"
	if err := os.WriteFile(temp, data, 0o600); err != nil {
		return err
	}
	if old, err := os.Stat(file); err == nil {
		if err := os.Chmod(temp, old.Mode().Perm()); err != nil {
			return err
		}
	}
	return os.Rename(temp, file)
}

// Isolated returns the settings of a server that uses only loopback, on ports that the system chooses,
// and that does not depend on the free space or the speed of the machine.
func Isolated() Settings {
	return Settings{
		"node.hostname": "mx.provider.example", "node.raft.apply_timeout": "1m",
		"node.low_space.soft_bytes": 0, "node.low_space.hard_bytes": 0, "node.low_space.soft_inodes": 0, "node.low_space.hard_inodes": 0,
		"smtpd.listen": []string{"127.0.0.1:0"}, "login.radius.listen": "127.0.0.1:0", "api.address": "127.0.0.1:0",
		"delivery.smarthost": "127.0.0.1:1", // outbound mail causes no DNS queries
	}
}
