package kv

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"github.com/hashicorp/raft"
)

func TestLogFileShrinksAndKeepsItsContent(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	data := func(index uint64) []byte { return bytes.Repeat([]byte{byte(index)}, 64<<10) }
	path := filepath.Join(t.TempDir(), "raft.db")
	file, err := openLogFile(path)
	must(err)
	var entries []*raft.Log
	for index := uint64(1); index <= 200; index++ {
		entries = append(entries, &raft.Log{Index: index, Data: data(index)})
	}
	must(file.StoreLogs(entries[:199]))
	must(file.SetUint64([]byte("CurrentTerm"), 7))
	must(file.DeleteRange(1, 195))
	must(file.StoreLog(entries[199]))
	must(file.Close())

	if info, err := os.Stat(path); err != nil || info.Size() > 2<<20 {
		t.Fatalf("the file has not shrunk: %v, %v", info, err)
	}
	file, err = openLogFile(path)
	must(err)
	defer file.Close()
	if term, _ := file.GetUint64([]byte("CurrentTerm")); term != 7 {
		t.Errorf("the term is %d", term)
	}
	for index := uint64(196); index <= 200; index++ {
		var entry raft.Log
		if err := file.GetLog(index, &entry); err != nil || !bytes.Equal(entry.Data, data(index)) {
			t.Errorf("entry %d is lost or changed: %v", index, err)
		}
	}
}
