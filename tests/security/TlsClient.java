// Sends PING and an HTTP request through the JDK's own TLS socket, and prints the answers.
// Arguments: the CA file, the client port and the HTTP port.

import java.io.BufferedReader;
import java.io.FileInputStream;
import java.io.InputStreamReader;
import java.security.KeyStore;
import java.security.cert.CertificateFactory;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLSocket;
import javax.net.ssl.TrustManagerFactory;

class TlsClient {
    public static void main(String[] arguments) throws Exception {
        var store = KeyStore.getInstance("PKCS12");
        store.load(null, null);
        try (var pem = new FileInputStream(arguments[0])) {
            var ca = CertificateFactory.getInstance("X.509").generateCertificate(pem);
            store.setCertificateEntry("ca", ca);
        }
        var trust = TrustManagerFactory.getInstance("PKIX");
        trust.init(store);
        var context = SSLContext.getInstance("TLS");
        context.init(null, trust.getTrustManagers(), null);
        for (var version : new String[] {"TLSv1.3", "TLSv1.2"}) {
            ask(context, version, arguments[1], "PING\r\n");
            ask(context, version, arguments[2], "GET /metrics HTTP/1.1\r\nHost: localhost\r\n\r\n");
        }
    }

    static void ask(SSLContext context, String version, String port, String request)
            throws Exception {
        var factory = context.getSocketFactory();
        try (var socket = (SSLSocket) factory.createSocket("127.0.0.1", Integer.parseInt(port))) {
            var parameters = socket.getSSLParameters();
            parameters.setProtocols(new String[] {version});
            parameters.setEndpointIdentificationAlgorithm("HTTPS");
            socket.setSSLParameters(parameters);
            socket.getOutputStream().write(request.getBytes());
            var line = new BufferedReader(new InputStreamReader(socket.getInputStream())).readLine();
            System.out.println(socket.getSession().getProtocol() + " " + line);
        }
    }
}
