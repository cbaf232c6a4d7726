import java.math.BigInteger;
import java.nio.charset.StandardCharsets;
import java.security.MessageDigest;
import java.util.Arrays;
import java.util.Base64;
import java.util.Random;
import java.util.function.ToLongFunction;
import java.util.zip.Adler32;
import java.util.zip.CRC32;
import java.util.zip.CRC32C;
import java.util.zip.Checksum;

/** Calls what the compilers replace by special instructions, often enough for both of them, and prints a sum of the results. */
public class Check {
    static String text(Random random, int length, char first) {
        char[] letters = new char[length];
        for (int at = 0; at < length; at++) letters[at] = (char) (first + random.nextInt(3));
        return new String(letters);
    }

    static byte[] bytes(Random random) {
        byte[] bytes = new byte[1 + random.nextInt(200)];
        random.nextBytes(bytes);
        return bytes;
    }

    static long strings(Random random) {
        char first = random.nextBoolean() ? 'a' : '\u03b1';
        String all = text(random, 20 + random.nextInt(60), first);
        int at = random.nextInt(all.length() - 19);
        String word = all.substring(at, at + 1 + random.nextInt(19));
        String other = text(random, word.length(), first);
        if (!all.contains(word)) throw new AssertionError(word + " was not found in " + all);
        return all.indexOf(word) + 31L * all.indexOf(other) + 97L * word.compareTo(other) + all.indexOf(first + 2) + all.hashCode()
            + (word.equals(other) ? 1 : 0) + Arrays.hashCode(all.getBytes(StandardCharsets.UTF_8));
    }

    static long numbers(Random random) {
        long a = random.nextLong() >> random.nextInt(64);
        long b = random.nextLong() >> random.nextInt(64) | 1;
        double x = Double.longBitsToDouble(random.nextLong());
        double y = random.nextGaussian() * 1e9;
        double mixed = Math.rint(y) + Math.floor(y) / Math.sqrt(Math.abs(y)) + x % y + Math.min(x, y) + StrictMath.sin(y);
        return a / b + a % b + Math.multiplyHigh(a, b) + Long.bitCount(a) + Long.numberOfLeadingZeros(a) + Long.reverseBytes(b)
            + Long.numberOfTrailingZeros(a) + (long) x + (int) y + Float.floatToIntBits((float) x) + Double.doubleToLongBits(mixed);
    }

    static long arrays(Random random) {
        byte[] bytes = bytes(random);
        byte[] copy = bytes.clone();
        copy[random.nextInt(copy.length)]++;
        int[] products = new int[bytes.length];
        for (int at = 0; at < bytes.length; at++) products[at] = bytes[at] * copy[at] >> 3;
        Arrays.sort(products);
        long sum = Arrays.mismatch(bytes, copy) + Arrays.hashCode(products) + Base64.getEncoder().encodeToString(bytes).hashCode();
        for (Checksum checksum : new Checksum[] {new CRC32(), new CRC32C(), new Adler32()}) {
            checksum.update(bytes);
            sum += checksum.getValue();
        }
        return sum + new BigInteger(bytes).multiply(new BigInteger(copy)).hashCode();
    }

    static void print(String name, ToLongFunction<Random> round) {
        Random random = new Random(1);
        long sum = 0;
        for (int count = 0; count < 40_000; count++) sum = sum * 1_000_003 + round.applyAsLong(random);
        System.out.println(name + " " + Long.toHexString(sum));
    }

    public static void main(String[] arguments) throws Exception {
        print("strings", Check::strings);
        print("numbers", Check::numbers);
        print("arrays", Check::arrays);
        MessageDigest digest = MessageDigest.getInstance("SHA-256");
        print("digests", random -> Arrays.hashCode(digest.digest(bytes(random))));
    }
}
