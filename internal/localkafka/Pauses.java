import java.nio.file.*;
import java.util.*;
import jdk.internal.org.objectweb.asm.*;

/**
 * Widens Kafka's race between a Fetch and the cleaner, as a busy machine would. It writes a copy of the class LogSegments
 * that differs only in sleeps. Put DIRECTORY first on the broker's class path. It needs JDK 17 and Kafka 3.7 or later.
 * Usage: java --add-exports=java.base/jdk.internal.org.objectweb.asm=ALL-UNNAMED -cp 'libs/*' Pauses.java DIRECTORY
 */
public class Pauses implements Opcodes {
    static final String CLASS = "org/apache/kafka/storage/internals/log/LogSegments";
    static final double SHARE_OF_CALLS = 0.2;
    static final long SLEEP_NANOS = 30_000_000;

    public static void main(String[] args) throws Exception {
        // A Fetch calls the first two, and the cleaner the third.
        var pending = new HashSet<>(Set.of("higherSegment", "higherSegments", "remove"));
        var copy = new ClassWriter(ClassWriter.COMPUTE_MAXS);
        new ClassReader(CLASS).accept(new ClassVisitor(ASM8, copy) {
            public MethodVisitor visitMethod(int access, String name, String type, String signature, String[] exceptions) {
                return new MethodVisitor(api, super.visitMethod(access, name, type, signature, exceptions)) {
                    public void visitCode() {
                        super.visitCode();
                        if (pending.remove(name)) addSleep(this);
                    }
                };
            }
        }, 0);
        if (!pending.isEmpty()) throw new IllegalStateException(CLASS + " lacks the methods " + pending);
        Path file = Path.of(args[0], CLASS + ".class");
        Files.createDirectories(file.getParent());
        Files.write(file, copy.toByteArray());
    }

    /** Adds parkNanos((long) (Math.random() + SHARE_OF_CALLS) * SLEEP_NANOS). A branch would need new stack map frames. */
    static void addSleep(MethodVisitor code) {
        code.visitMethodInsn(INVOKESTATIC, "java/lang/Math", "random", "()D", false);
        code.visitLdcInsn(SHARE_OF_CALLS);
        code.visitInsn(DADD);
        code.visitInsn(D2L);
        code.visitLdcInsn(SLEEP_NANOS);
        code.visitInsn(LMUL);
        code.visitMethodInsn(INVOKESTATIC, "java/util/concurrent/locks/LockSupport", "parkNanos", "(J)V", false);
    }
}
