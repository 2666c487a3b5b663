package localkafka

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
)

// classArchive returns the JVM's class data archive for a version's jars, creating it on
// a cache miss. A file lock makes concurrent processes share one archive.
func classArchive(ctx context.Context, version, java, jars string) (string, error) {
	// An archive is valid for one build of the JVM.
	program, err := os.Stat(java)
	if err != nil {
		return "", err
	}
	build := sha256.Sum256(fmt.Append(nil, java, program.Size(), program.ModTime().Unix()))
	archive := fmt.Sprintf("%s-%x.jsa", jars, build[:4])
	unlock, err := lockFile(ctx, archive+".lock")
	if err != nil {
		return "", err
	}
	defer unlock()
	if _, err := os.Stat(archive); err == nil {
		return archive, nil
	}
	// Rename, because an interrupted JVM leaves a partial file.
	partial := archive + ".partial"
	if err := dumpClasses(ctx, version, partial); err != nil {
		return "", err
	}
	if err := os.Rename(partial, archive); err != nil {
		return "", err
	}
	return archive, nil
}

// dumpClasses starts and stops a broker, which writes the classes that it loaded to file.
func dumpClasses(ctx context.Context, version, file string) error {
	ctx, cancel := withStartTimeout(ctx)
	defer cancel()
	c := &Cluster{config: Config{Version: version}.withDefaults(), dumpFile: file}
	err := c.open(ctx)
	if err == nil {
		err = c.Node(0).Stop(ctx)
	}
	return errors.Join(err, c.Close())
}
