package backup

import (
	"bsmtpd/api/wire"
	"bsmtpd/cluster/backup/repository"
)

func backupToWire(b repository.Backup) wire.Backup {
	return wire.Backup{ID: b.ID, At: b.Time.Std(), Cluster: b.Cluster, Node: b.Node, Encrypted: b.Key != "", Key: b.Key,
		Bytes: b.BodyBytes, WrittenBytes: b.WrittenBytes, LostChunks: b.LostChunks, Damage: b.Damage,
		Host: b.Host, RestoredFrom: b.RestoredFrom, Foreign: b.Foreign}
}

func backupsToWire(all []repository.Backup) []wire.Backup {
	out := []wire.Backup{}
	for _, b := range all {
		out = append(out, backupToWire(b))
	}
	return out
}

func messagesToWire(messages []repository.Message) (out []wire.UnavailableMessage) {
	for _, m := range messages {
		out = append(out, wire.UnavailableMessage{ID: m.ID.String(), Login: m.Account, Queue: m.Queue, Folder: m.Folder})
	}
	return out
}

func verifyResultToWire(repo string, r repository.VerifyResult) wire.BackupsVerified {
	out := wire.BackupsVerified{Repo: repo, OK: r.OK(), Packs: r.Packs, Bytes: r.Bytes, Backups: []wire.VerifiedBackup{}, Warnings: r.Warnings}
	for _, p := range r.Problems {
		out.Problems = append(out.Problems, wire.BackupProblem{Object: p.Object, Reason: p.Reason})
	}
	for _, b := range r.Backups {
		out.Backups = append(out.Backups, wire.VerifiedBackup{Backup: backupToWire(b.Backup), OK: b.OK(), Error: b.Error,
			Messages: messagesToWire(b.Messages), MoreMessages: b.MoreMessages})
	}
	return out
}
